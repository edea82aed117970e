"""`quoit completion SHELL` prints a completion script for the shell."""

import sys

__all__ = ["main"]

_SUB = {
    "local": "start add status stop kill restart pause resume",
    "node": "ls info drain recommission decommission remove set token",
    "ring": "show plan apply revert",
    "job": "ls show wait cancel",
    "shard": "ls info leader add-replica remove-replica move split merge",
    "user": "ls add set password rm",
    "cert": "ca client",
    "audit": "show verify",
    "key": "rotate status",
    "kv": "get put del scan",
    "sql": "shell import export",
    "backup": "create ls verify flushes restore",
    "contract": "ls test",
    "sim": "run shrink",
    "completion": "bash zsh fish",
}


def main(argv: list[str]) -> int:
    """Run the command and return its exit code."""
    from quoit.cli.main import COMMANDS

    words = " ".join(COMMANDS)
    if argv[:1] in (["bash"], ["zsh"]):
        cases = "\n".join(
            f'    {name}) COMPREPLY=($(compgen -W "{subs}" -- "$word"));;'
            for name, subs in _SUB.items()
        )
        head = "autoload -U +X bashcompinit && bashcompinit\n" if argv == ["zsh"] else ""
        print(
            f"{head}_quoit() {{\n  local word=${{COMP_WORDS[COMP_CWORD]}}\n"
            f'  if [ "$COMP_CWORD" = 1 ]; then COMPREPLY=($(compgen -W "{words}" -- "$word")); return; fi\n'
            f'  if [ "$COMP_CWORD" != 2 ]; then COMPREPLY=(); return; fi\n'
            f"  case ${{COMP_WORDS[1]}} in\n{cases}\n  esac\n}}\ncomplete -o default -F _quoit quoit"
        )
        return 0
    if argv[:1] == ["fish"]:
        print(f"complete -c quoit -n __fish_use_subcommand -a '{words}'")
        for name, subs in _SUB.items():
            print(f"complete -c quoit -n '__fish_seen_subcommand_from {name}' -a '{subs}'")
        return 0
    print("Usage: quoit completion bash|zsh|fish. Example: quoit completion bash >> ~/.bashrc",
          file=sys.stderr)  # fmt: skip
    return 2
