"""The mutants of users and their rights.

`Mutant` in patch.py explains the fields.
"""

from tests.mutants.patch import Mutant

__all__ = ["USER_MUTANTS"]

_SCRIPTS = "tests/users/test_secrecy.py::test_a_script_has_the_rights_of_its_user_in_every_shard"
_CACHES = "tests/users/test_caches.py::"
_REVOCATION = "tests/users/test_revocation.py::"


def _mutant(number, what, place, old, new, test):
    module, function = place.split(":")
    return Mutant(
        id=f"xACL{number}", what=what, module=f"quoit.{module}", function=function, old=old, new=new,
        checks="test", test=test,
    )  # fmt: skip


USER_MUTANTS = [
    _mutant(
        1, "a script's context forgets the rights", "data.scripts.interpreter:Interpreter._prepare",
        "rights=context.rights", "rights=None", _SCRIPTS,
    ),
    _mutant(
        2, "a transaction over several shards forgets the rights", "shard.batch:Transaction.unwatched",
        "self.rights", 'b""', _SCRIPTS,
    ),
    _mutant(
        3, "a forwarded script loses its rights", "node.receiver:Receiver._received_transaction",
        "message.rights", 'b""', _SCRIPTS,
    ),
    _mutant(
        4, "EXEC does not check again", "gateways.resp.transaction:Transaction.execute",
        "(denial := self._denial(rights))", "(denial := None)", _REVOCATION + "test_exec_checks_again",
    ),
    _mutant(
        5, "a node confirms new rules before running commands have ended", "cluster.users:Users.received",
        "self.is_drained() and ", "",
        _REVOCATION + "test_no_write_takes_effect_after_its_right_is_gone",
    ),
    _mutant(
        6, "an older record replaces a newer one", "cluster.record:ClusterRecord._replace",
        "state.version <= self.state.version", "state.version == self.state.version",
        _REVOCATION + "test_an_older_record_does_not_bring_a_right_back",
    ),
    _mutant(
        7, "a removed password still works", "gateways.passwords:Passwords._answer",
        "self._right.get(mark) in hashes", "mark in self._right",
        "tests/users/test_users.py::test_a_removed_password_stops_working_at_once",
    ),
    _mutant(
        8, "a malformed command passes because it shows no keys", "data.rights:_Compiled._key_denial",
        'if not keys and "no_mandatory_keys" not in spec.flags:', "if False:",
        "tests/users/test_secrecy.py::test_a_malformed_command_does_not_pass_because_it_shows_no_keys",
    ),
    _mutant(
        9, "`plain off` is not looked at for new connections", "runtime.tls:_Door._without_tls",
        "if not self._entrance.allows_plain():", "if False:",
        "tests/unit/runtime/test_tls.py::test_one_port_serves_both_kinds_until_plain_is_turned_off",
    ),
    _mutant(
        10, "the cursor of SCAN is the hash of another user's key", "node.fanout:fan_out",
        "if rights is None or rights.reads_all:", "if True:",
        "tests/users/test_secrecy.py::test_pages_and_cursors_of_scan_are_the_same_with_and_without_other_keys",
    ),
    _mutant(
        11, "a join without the secret gets lines in the audit log", "gateways.admin.guard:Guard._refusal",
        "return await self._unproven_join(request)", "return None",
        "tests/unit/gateways/admin/test_audit.py::test_joins_without_a_login_or_the_secret_cannot_fill_the_log",
    ),
    _mutant(
        12, "the clients of a deleted user become a new user of that name",
        "gateways.resp.access:Access._users_changed", "if skipped else set()", "if False else set()",
        _REVOCATION + "test_a_client_of_a_deleted_user_does_not_become_the_new_user_of_that_name",
    ),
    _mutant(
        13, "MONITOR shows the passwords of other servers", "gateways.resp.monitor:Monitors.show",
        "word.lower() in _SECRET_SETTINGS", 'word.lower() == b"requirepass"',
        "tests/users/test_secrecy.py::test_monitor_shows_no_password_of_another_server",
    ),
    _mutant(
        14, "the audit log cuts the rules of a user", "runtime.audit:Audit.record", " | whole", "",
        "tests/users/test_audited.py::test_the_audit_log_has_all_rules_and_all_deleted_users",
    ),
    _mutant(
        15, "a change of users outlives the right to make it", "gateways.resp.commands.acl:_change",
        "None if is_owner else", "None if True else",
        _REVOCATION + "test_a_change_of_users_that_waits_for_its_hashes_ends_with_its_right",
    ),
    _mutant(
        16, "a change of users does not wait for clients that have gone",
        "gateways.resp.access:Access._is_drained", " or self._awaited", "",
        _REVOCATION + "test_a_change_waits_for_the_writes_of_a_client_that_has_gone",
    ),
    _mutant(
        17, "waiting commands get all rights when their client logs out", "gateways.resp.access:Access.greet",
        "connection.rights, guest=True", "None, guest=True",
        _REVOCATION + "test_a_log_out_does_not_give_a_waiting_command_its_lost_right_back",
    ),
    _mutant(
        18, "a change of users does not wait for clients that it disconnects",
        "gateways.resp.access:Access._drop", "if client.session in self._gone:", "if False:",
        _REVOCATION + "test_a_change_waits_for_the_writes_of_a_client_that_it_disconnects",
    ),
    _mutant(
        19, "a change of users does not wait for clients that came before the first record",
        "gateways.resp.access:Access._users_changed", "self._drop(client)  # It", "client.drop()  # It",
        _REVOCATION
        + "test_a_change_waits_for_the_writes_of_a_client_that_came_before_the_first_record",
    ),
    _mutant(
        20, "a change at the admin port outlives its right while its line is written",
        "gateways.admin.audit:_audited", "await request[REFUSAL](request)", "None",
        "tests/unit/gateways/admin/test_audit.py::test_a_change_that_waits_for_its_line_ends_with_its_right",
    ),
    _mutant(
        21, "a command sends the password to other nodes without the TLS of its address",
        "cli.every_node:admin_of", "with_scheme(admin, ", 'with_scheme("", ',
        "tests/unit/cli/test_every_node.py::"
        "test_the_password_goes_to_other_nodes_with_tls_if_the_address_has_https",
    ),
    _mutant(
        24, "a node of another store answers for one that is away", "cli.every_node:_check_identity",
        "has_other_directory(status, node.directory)", "False",
        "tests/unit/cli/test_every_node.py::test_no_node_of_another_store_answers_for_one_that_is_away",
    ),
    _mutant(
        23, "a change of users does not wait for another one that it forbids", "cluster.users:Users.received",
        " and not self._proposes_from_before(message.version)", "",
        _REVOCATION + "test_a_change_waits_for_a_change_of_users_that_is_tried_again",
    ),
    _mutant(
        22, "a change of users does not wait for the admin port", "gateways.resp.access:Access._is_drained",
        " and self.logins.is_drained", "",
        "tests/users/test_revocation_at_the_admin_port.py::"
        "test_a_change_of_users_waits_for_a_request_that_it_makes_start_again",
    ),
    Mutant(
        id="xbas1", what="an address without tries goes on guessing", module="quoit.gateways.passwords",
        function="Passwords.check", old="if not self._spend(address, 1):",
        new="if not self._spend(address, 1) and self._waiting:", checks="test",
        test="tests/users/test_users.py::"
        "test_only_wrong_passwords_count_if_many_users_log_in_from_one_address",
    ),
    Mutant(
        id="xbbs1", what="a node that starts lets in whoever has waited at its admin port",
        module="quoit.gateways.admin.guard", function="Guard._check",
        old="await await_users(logins)", new="return await await_users(logins)", checks="test",
        test="tests/users/test_starting_admin_port.py::test_a_wrong_password_is_refused_after_the_wait",
    ),
    Mutant(
        id="xbds1", what="a password whose check has failed counts as right",
        module="quoit.gateways.passwords", function="Passwords._answer",
        old="RIGHT if is_right else FAILED", new="RIGHT", checks="test",
        test="tests/users/test_failed_hashing.py::test_the_admin_port_lets_nobody_in_and_asks_to_try_again",
    ),
    Mutant(
        id="asec1", what="the password of the settings can be guessed without a limit",
        module="quoit.gateways.logins", function="Logins.check",
        old="self._passwords.note_match(name, self.password, _OF_SETTINGS)",
        new="return done(int(password != self.password))", checks="test",
        test="tests/users/test_users.py::test_guessing_the_password_of_the_settings_is_limited_too",
    ),
    _mutant(
        30, "a change of users is derived from an old copy", "gateways.resp.commands.acl:_change",
        "users.catch_up(begin)", 'begin("")',
        "tests/users/test_old_copies.py::test_a_new_user_gets_no_channels_from_an_outdated_default",
    ),
    _mutant(
        "cut1", "a change of users is checked with the copy of a node that was cut off",
        "cluster.users:Users.tick", "self.cluster.propose(_NO_CHANGE, partial(then, one))",
        "self.cluster.propose(one.change, partial(self._proposed, one))",
        "tests/users/test_user_added_again.py"
        "::test_a_change_from_a_node_that_was_cut_off_gives_the_new_user_no_old_password",
    ),
    _mutant(
        "cut2", "a change of users waits for a leader after its check", "cluster.users:Users._caught_up",
        "one.proposal.give_up()", "pass",
        "tests/users/test_user_added_again.py::test_a_change_that_was_checked_does_not_wait_for_the_end_of_a_cut",
    ),
    _mutant(
        31, "a retired password changes users at a new node", "gateways.resp.commands.acl:_change",
        "if is_provisional and", "if False and",
        "tests/users/test_old_copies.py::test_a_client_that_the_first_record_locks_out_changes_no_user",
    ),
    _mutant(
        32, "a repeated change revives a user", "gateways.resp.commands.acl:_refuse_repetition",
        "once.is_again", "False",
        "tests/users/test_repeated_changes.py::test_a_repeated_change_does_not_undo_a_later_one",
    ),
    _mutant(
        33, "a new password is sent again like a read", "client.kinds:effective_name",
        "in _USER_SETTINGS", "in ()",
        "tests/users/test_repeated_changes.py::test_a_repeated_change_does_not_undo_a_later_one",
    ),
    _mutant(
        34, "a retired password writes after a hang-up", "gateways.resp.access:Access._users_changed",
        "if names & overruled:", "if False:",
        "tests/users/test_old_copies.py::test_the_first_record_locks_out_a_client_that_has_left",
    ),
    _mutant(
        35, "a retired password gets a certificate", "gateways.admin.guard:Guard._refusal_of_user",
        "in _CREDENTIALS", "in ()",
        "tests/users/test_starting_admin_port.py::test_a_retired_password_gets_no_credentials",
    ),
    _mutant(
        36, "a joining node ignores plain off", "cli.securing:Protection.options",
        "self.secured or tls_only", "self.secured",
        "tests/unit/cli/test_joining_with_tls.py::test_a_joining_node_obeys_plain_off",
    ),
    _mutant(
        37, "a stopped node loses its password", "gateways.resp.commands.acl:_plan_user",
        "logins.lacks_password", "False",
        "tests/users/test_stand_in.py::test_it_stores_nopass_only_when_it_is_told_to",
    ),
    _mutant(
        38, "a node without a password opens the others", "gateways.resp.commands.acl:_plan_user",
        "with_passwords_of(first, UNDECIDED)", "first",
        "tests/users/test_own_passwords.py::test_a_change_of_the_rules_opens_no_other_node",
    ),
    _mutant(
        39, "a slow change revives the password of its node", "cluster.rules:_change_user",
        "is_undecided(user) and ", "",
        "tests/users/test_own_passwords.py::test_a_slow_change_does_not_bring_back_the_password_of_its_node",
    ),
    _mutant(
        40, "a script lists keys outside its user's prefixes", "data.rights:Rights.sees_matches",
        "pattern.startswith(glob.pattern[:-1])", "True",
        "tests/users/test_secrecy.py::test_a_script_cannot_list_what_may_include_other_keys",
    ),
    _mutant(
        41, "a cache outlives a change of rights", "gateways.resp.modes:Modes.welcome",
        "rights is not self.rights", "False",
        _CACHES + "test_a_lost_right_empties_the_cache_and_later_changes_stay_hidden",
    ),
    _mutant(
        42, "a late reply stays in a cache without the right", "gateways.resp.caching:Caching.forget",
        "not all(map(source.sees, keys))", "False",
        _CACHES + "test_a_redirected_cache_forgets_a_reply_that_comes_after_the_right_was_lost",
    ),
    Mutant(
        id="xDRAIN1",
        what="a second change of rights gives a forbidden command more time",
        module="quoit.gateways.resp.access",
        function="_deadline_us",
        old="return min(",
        new="return max(",
        checks="test",
        test="tests/users/test_revocation_deadlines.py"
        "::test_a_second_change_gives_a_forbidden_command_no_more_time",
    ),
    Mutant(
        id="xDRAIN2",
        what="a second change of rights replaces the deadline of the first",
        module="quoit.gateways.resp.access",
        function="Access._restrict",
        old="self._draining.get(client, {})",
        new="{}",
        checks="test",
        test="tests/users/test_revocation_deadlines.py"
        "::test_a_second_change_gives_a_forbidden_command_no_more_time",
    ),
    Mutant(
        id="xOTHERDB",
        what="a user who may not select a database reads its changes",
        module="quoit.gateways.resp.access",
        function="_avoids_select",
        old="rights.is_kept_from(db)",
        new="False",
        checks="test",
        test="tests/users/test_changes_of_other_databases.py"
        "::test_rules_for_select_keep_a_user_from_the_changes_of_other_databases",
    ),
    Mutant(
        id="xAUDITEND",
        what="a node writes its audit log after it has let go of its directory",
        module="quoit.runtime.audit",
        function="Audit._append",
        old="if self.is_closed:",
        new="if False:",
        checks="test",
        test="tests/unit/runtime/test_audit.py::test_a_closed_log_leaves_the_files_to_the_next_process",
    ),
    Mutant(
        id="xQUEUESCAN",
        what="the console's search for queues reads a thousand strings at once, and holds up other clients",
        module="quoit.gateways.admin.queues",
        function="_Survey.scan",
        old="await self._are_small(page)",
        new="True",
        checks="test",
        test="tests/users/test_far_console.py"
        "::test_the_search_for_queues_takes_small_steps_and_leaves_time_to_count",
    ),
    Mutant(
        id="xTLSOVERTAKE",
        what="the end of a TLS client's input overtakes the commands that were read ahead",
        module="quoit.runtime.tls",
        function="Tls.eof_received",
        old="if self._ahead:",
        new="if False:",
        checks="test",
        test="tests/unit/runtime/test_tls_goodbye.py"
        "::test_the_end_of_the_input_does_not_overtake_what_was_read_ahead",
    ),
    Mutant(
        id="xANNOUNCE",
        what="a reader sends clients of Sentinel to another address with `+reboot`",
        module="quoit.data.rights",
        function="_Compiled.denial",
        old="args[1] in _ANNOUNCEMENTS",
        new='args[1] == b"+switch-master"',
        checks="test",
        test="tests/users/test_sentinel_rights.py"
        "::test_a_reader_cannot_announce_a_restarted_master_or_a_new_sentinel",
    ),
    Mutant(
        id="xADDEDAGAIN",
        what="a client of a deleted user stays if the name is added again before the next tick",
        module="quoit.gateways.resp.access",
        function="Access._users_changed",
        old="self.logins.stored.keys() - before.keys() - {DEFAULT}",
        new="set()",
        checks="test",
        test="tests/users/test_user_added_again.py"
        "::test_a_blocked_client_of_the_deleted_user_takes_no_element_of_the_new_one",
    ),
    Mutant(
        id="xCHANGINGBLOCKED",
        what="a blocked client of a replaced user stays because it is changing a user",
        module="quoit.gateways.resp.access",
        function="Access._only_changes",
        old="not client.unanswered(client.next_ticket - 1)",
        new="True",
        checks="test",
        test="tests/users/test_user_added_again.py"
        "::test_a_blocked_client_that_is_changing_a_user_takes_no_element_either",
    ),
    Mutant(
        id="xOUSTEDCHANGE",
        what="a deleted user's waiting change gets the rights of a new user with that name",
        module="quoit.gateways.resp.access",
        function="Access.author",
        old="client in self._ousted",
        new="False",
        checks="test",
        test="tests/users/test_user_added_again.py"
        "::test_a_waiting_change_of_the_deleted_user_does_not_get_the_rights_of_the_new_one",
    ),
    Mutant(
        id="xRELAYEDNAME",
        what="a request that was passed on outlives its user, whose name was added again",
        module="quoit.gateways.admin.guard",
        function="Guard._caller",
        old="request.setdefault(_WAY_IN, way_in) == way_in",
        new="True",
        checks="test",
        test="tests/users/test_user_added_again_at_the_leader.py"
        "::test_a_waiting_request_of_a_deleted_user_does_not_run",
    ),
    Mutant(
        id="xLATEAUDITREAD",
        what="a read of the audit log that has waited for the disk outlives its user's right",
        module="quoit.gateways.admin.audit",
        function="unless_revoked",
        old="response if refusal is None else refusal",
        new="response",
        checks="test",
        test="tests/users/test_revocation_of_audit_reads.py"
        "::test_a_waiting_read_shows_no_lines_to_a_user_who_has_lost_the_right",
    ),
    Mutant(
        id="xCUTOFFCHAIN",
        what="a certificate file that is cut off replaces a whole chain",
        module="quoit.runtime.encryption",
        function="Encryption._with_company_files",
        old="was_whole and pem.is_cut_off(certificates)",
        new="False",
        checks="test",
        test="tests/unit/runtime/test_cut_off_chain.py"
        "::test_a_node_keeps_its_chain_while_the_new_one_is_cut_off",
    ),
    Mutant(
        id="xUSEDTOKEN",
        what="a node that is cut off gives the secret for a used token",
        module="quoit.gateways.admin.trust",
        function="Trust.secrets",
        old="not member.cluster.is_current(member.clock.now_us())",
        new="False",
        checks="test",
        test="tests/unit/gateways/admin/test_used_tokens.py"
        "::test_no_node_gives_the_secret_for_a_used_token",
    ),
    Mutant(
        id="xAddsContract",
        what="a user with limited keys adds a contract, which reaches all keys",
        module="quoit.node.fanout",
        function="_Gather._change_together",
        old=", rights=self.rights",
        new="",
        checks="test",
        test="tests/users/test_rights_to_libraries.py"
        "::test_a_user_cannot_read_the_keys_of_others_through_a_contract",
    ),
]  # fmt: skip
