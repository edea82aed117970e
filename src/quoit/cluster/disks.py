"""When an operator is warned of a disk. `quoit status` uses this, so it imports nothing."""

__all__ = ["is_almost_full"]


def is_almost_full(free: int, disk: int) -> bool:
    """Whether less than a twentieth of a disk is free, as in deploy/alerts.yaml, or less than 32 MiB."""
    return free < max(disk // 20, 32 << 20)
