"""CRC32C (RFC 3720 appendix B.4, Castagnoli polynomial), the checksum of all stored data."""

from collections.abc import Callable

import google_crc32c

__all__ = ["crc32c", "crc32c_extend"]

crc32c: Callable[[bytes], int] = google_crc32c.value
"""The CRC32C of some data as an unsigned 32-bit integer."""
crc32c_extend: Callable[[int, bytes], int] = google_crc32c.extend
"""Takes the CRC32C of some data and the data that follow, and returns the CRC32C of both."""
