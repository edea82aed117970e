"""Room on the disk, and disks that are full or hang."""
