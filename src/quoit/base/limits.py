"""The limits of all queues, buffers, frames and requests. Each name contains the unit."""

from quoit.base.check import invariant

__all__ = [
    "AGE_MS_MAX",
    "APPEND_BYTES_MAX",
    "BATCH_BYTES_MAX",
    "BATCH_COMMANDS_MAX",
    "BULK_BYTES_DEFAULT",
    "BULK_BYTES_MAX",
    "REMOVED_MEMBERS_MAX",
    "REQUEST_BYTES_DEFAULT",
    "CLIENTS_BYTES_MAX",
    "COMMAND_US",
    "COPY_BATCH_KEYS",
    "COPY_CHANGED_KEYS_MAX",
    "COPY_PIECE_BYTES",
    "COPY_PIECE_ELEMENTS",
    "DISK_RESERVE_BYTES",
    "DISK_WAITS_MAX",
    "ENTRY_BYTES_MAX",
    "FORWARDED_REPLY_BYTES_MAX",
    "FRAME_BYTES_MAX",
    "FRAME_BYTES_SOFT",
    "FRAME_HEAD_BYTES_MAX",
    "HELD_BYTES_MAX",
    "HELD_ENTRIES_MAX",
    "INLINE_BYTES_MAX",
    "KEPT_REPLIES_MAX",
    "KEYS_BYTES_MAX",
    "KEY_BYTES_MAX",
    "LENT_BYTES_MAX",
    "COPY_ROOM_DIVISOR",
    "UNSIZED_COPIES_MAX",
    "WHOLE_BYTES_MAX",
    "FETCH_ROUNDS_MAX",
    "FETCH_PAGES_MAX",
    "FETCH_US_MAX",
    "COPIED_BYTES_PER_US",
    "LOG_CACHE_BYTES_MAX",
    "LOG_FILES_MAX",
    "LOG_FOR_COPY_BYTES_MAX",
    "LOG_SEGMENTS_MAX",
    "LOG_SEGMENT_BYTES",
    "LOG_TAIL_ENTRIES",
    "PAGES_AHEAD_BYTES_MAX",
    "PATTERN_BYTES_MAX",
    "PEER_QUEUE_BYTES_MAX",
    "PENDING_COMMANDS_MAX",
    "PENDING_COMMANDS_MIN",
    "PIPELINE_COMMANDS_MAX",
    "RANDOM_MEMBERS_MAX",
    "RELEASED_COMMANDS_MAX",
    "REPLIES_BYTES_MAX",
    "REPLIES_TURN_BYTES_MAX",
    "REPLIES_TURN_CLIENTS_MAX",
    "REPLIES_TURN_MAX",
    "REPLICAS_MAX",
    "REPLY_BYTES_SMALL",
    "SCRIPTS_BYTES_MAX",
    "SCRIPT_BYTES_MAX",
    "SCRIPT_MEMORY_BYTES_MAX",
    "SLOTS",
    "SNAPSHOT_CHUNK_BYTES",
    "SQL_BYTES_MAX",
    "SQL_OWNER_BYTES_MAX",
    "SQL_PAGES_MAX",
    "SQL_QUEUES_MAX",
    "SQL_WRITERS_MAX",
    "TRANSACTION_COMMANDS_MAX",
    "TRANSACTION_REPLIES_BYTES_MAX",
    "TRANSACTION_US",
    "TURN_COMMANDS_MAX",
    "USERS_BYTES_MAX",
    "USERS_MAX",
    "USER_NAME_BYTES_MAX",
    "USER_PASSWORDS_MAX",
    "USER_RULES_MAX",
    "USER_SELECTORS_MAX",
    "WRITTEN_IN_FLUSH_BYTES_MAX",
    "WRITTEN_IN_FLUSH_RECORDS_MAX",
]

SLOTS = 16384
REPLICAS_MAX = 15
"""The largest `replication_factor`, when a cluster is created and later."""

# Clients
BULK_BYTES_MAX = 512 * 1024 * 1024
BULK_BYTES_DEFAULT = 16 * 1024 * 1024
REQUEST_BYTES_DEFAULT = 2 * BULK_BYTES_DEFAULT
CLIENTS_BYTES_MAX = 1024 * 1024 * 1024
INLINE_BYTES_MAX = 64 * 1024
KEY_BYTES_MAX = 64 * 1024
PATTERN_BYTES_MAX = 4 * 1024
RANDOM_MEMBERS_MAX = 100_000
PIPELINE_COMMANDS_MAX = 1024 * 1024
KEYS_BYTES_MAX = 256 * 1024 * 1024
TRANSACTION_COMMANDS_MAX = 64 * 1024
TRANSACTION_REPLIES_BYTES_MAX = 256 * 1024 * 1024

# A client with a pipeline must read its replies before it gets many more. Small replies do not count, because
# the number of waiting commands already limits them.
REPLIES_BYTES_MAX = 1024 * 1024
REPLY_BYTES_SMALL = 1024

# A node. So many commands may always wait, and more if it completes many (node/load.py). Beyond that, it
# stops reading from clients. At the maximum it refuses commands that cannot wait in a connection.
PENDING_COMMANDS_MIN = 1000
PENDING_COMMANDS_MAX = 200_000
# A turn begins about so many commands that had to wait, for instance for a leader, runs so many in batches,
# takes so many from other nodes, and gives so many replies to so many clients. The next turn continues, so
# that heartbeats are never late. It must give more replies than it runs commands, or they would pile up.
RELEASED_COMMANDS_MAX = 1000
TURN_COMMANDS_MAX = 2000
REPLIES_TURN_MAX = 4 * TURN_COMMANDS_MAX
REPLIES_TURN_CLIENTS_MAX = 1000
# A read of many members fetches about this many bytes of pages at once. More than 64 pages are not faster.
PAGES_AHEAD_BYTES_MAX = 32 * 1024
BATCH_COMMANDS_MAX = 1024
BATCH_BYTES_MAX = 8 * 1024 * 1024

# The changes of a batch are one entry of the log. A batch should end at BATCH_BYTES_MAX and must end at
# ENTRY_BYTES_MAX.
ENTRY_BYTES_MAX = 52 * 1024 * 1024
# ZREMRANGEBYSCORE and its relatives work in parts instead of removing more members one by one, which takes
# about a second. The changes for over a million short members would fit into an entry.
REMOVED_MEMBERS_MAX = 70_000

# Committed entries that a replica cannot apply yet, because another replica on its node still has the slots.
# At either limit, the following entries stay in the log on disk until these are applied.
HELD_BYTES_MAX = 32 * 1024 * 1024
HELD_ENTRIES_MAX = 1000

# How much one shard lends to a transaction over several shards.
LENT_BYTES_MAX = 32 * 1024 * 1024
# How many reads of a node may copy whole collections without asking for their sizes (node/copies.py).
UNSIZED_COPIES_MAX = 4
# Each further read may use the free room divided by this, so that small copies can pass large ones.
COPY_ROOM_DIVISOR = 2
# Of a larger collection a shard may lend an excerpt. Commands that need more round trips, pages or time to
# complete their excerpts begin again with whole values (shard/excerpts.py). For very large collections, only
# the time counts (node/fetching.py).
WHOLE_BYTES_MAX = 256 * 1024
FETCH_ROUNDS_MAX = 32
FETCH_PAGES_MAX = 512
FETCH_US_MAX = 500_000
# How fast a node expects to get whole values (node/fetching.py).
COPIED_BYTES_PER_US = 32

# Peers. A frame never exceeds FRAME_BYTES_MAX. Bulk data are divided into smaller frames, so that they do not
# delay control messages.
FRAME_BYTES_MAX = 64 * 1024 * 1024
FRAME_BYTES_SOFT = 1024 * 1024
# Overhead of a frame that contains only one large entry: the entry's head, its message, the shard's number
# and the frame's empty lists.
FRAME_HEAD_BYTES_MAX = 1024
# If a log write has lasted for LONG_WORK_US and so many messages wait for it, further ones are dropped.
MESSAGES_BEHIND_LOG_MAX = 10_000
PEER_QUEUE_BYTES_MAX = 128 * 1024 * 1024
# The most bytes of replies that are sent to a peer in one turn, once its connection has taken the last ones.
REPLIES_TURN_BYTES_MAX = 8 * 1024 * 1024
FORWARDED_REPLY_BYTES_MAX = PEER_QUEUE_BYTES_MAX // 2
# How many small replies to a peer are sent again after its connection broke (node/kept_replies.py).
KEPT_REPLIES_MAX = 20_000
# How long a node tries to put back a popped element (node/services/returning.py). Then, how many pops and
# bytes it keeps after their first 30 seconds. They count as pending, so they must leave room for clients.
RETURN_US_MAX = 86_400_000_000
LATE_RETURNS_MAX = 250
LATE_RETURN_BYTES_MAX = PEER_QUEUE_BYTES_MAX // 16
APPEND_BYTES_MAX = 1024 * 1024
SNAPSHOT_CHUNK_BYTES = 1024 * 1024

# How long others wait for a node that works on long commands, if they hear nothing else from it.
LONG_WORK_US = 10_000_000
# How long a command waits for its outcome then, at most. Clients give up after some time, and then an old
# command must not overwrite what they have written since.
COMMAND_US = 5_500_000
# How long the commands of a MULTI may run together. Nobody else is served meanwhile.
TRANSACTION_US = 5_000_000
# A transaction over several shards that is not prepared after this time is aborted, so that a shard without a
# leader does not keep the others' keys locked. Then it is tried again. With more time, a repetition could be
# committed later than the second for which clients are told to wait after UNKNOWN.
PREPARE_US = 1_000_000

# Lua scripts. A node does nothing else while one runs, so NodeConfig.script_us_max limits its time.
SCRIPT_BYTES_MAX = 1024 * 1024
SCRIPTS_BYTES_MAX = 16 * 1024 * 1024
SCRIPT_MEMORY_BYTES_MAX = 64 * 1024 * 1024
SCRIPT_LOG_BYTES_MAX = 8 * 1024
SCRIPT_BRANCHES_MAX = 20_000

# SQLite databases: the size of one, and the pages of one command. A shard's leader keeps queues for so many
# databases, each with so many writers.
SQL_BYTES_MAX = 16 * 1024 * 1024 * 1024
SQL_PAGES_MAX = 4096
SQL_QUEUES_MAX = 1000
SQL_WRITERS_MAX = 256
SQL_OWNER_BYTES_MAX = 128

# Users. They are part of the cluster's record, which every node gets as a whole.
USERS_MAX = 1000
USERS_BYTES_MAX = 1024 * 1024
USER_NAME_BYTES_MAX = 256
USER_PASSWORDS_MAX = 16
USER_SELECTORS_MAX = 64
USER_RULES_MAX = 1000

# The log
LOG_SEGMENT_BYTES = 64 * 1024 * 1024
LOG_CACHE_BYTES_MAX = 32 * 1024 * 1024
LOG_TAIL_ENTRIES = 10_000
# A leader keeps the log for a follower that gets a snapshot, up to this size.
# All shards of a node share the log's segments, so LOG_SEGMENTS_MAX limits what this takes of the disk.
LOG_FOR_COPY_BYTES_MAX = 2 * 1024 * 1024 * 1024
LOG_SEGMENTS_MAX = 64
# Each start ends a segment, however small it is. A node that starts with more of them shortens its log.
LOG_FILES_MAX = 256
# What is written during a flush of the engine stays in memory. Beyond these, the log waits for the flush.
WRITTEN_IN_FLUSH_BYTES_MAX = 256 * 1024 * 1024
WRITTEN_IN_FLUSH_RECORDS_MAX = 1_000_000

# A node refuses new writes while its disk has less free space than this besides what the engine has to write.
DISK_RESERVE_BYTES = 16 * 1024 * 1024

COPY_BATCH_KEYS = 250
"""How many keys `quoit copy` reads and writes in one pipeline."""
COPY_BATCH_BYTES = 16 * 1024 * 1024
"""How many bytes of values it keeps from one pipeline. It reads the other keys again, one at a time."""
COPY_PIECE_BYTES = 1024 * 1024
COPY_PIECE_ELEMENTS = 1000
"""`quoit copy` reads and writes a large value in pieces of this size."""
COPY_CHANGED_KEYS_MAX = 1_000_000
"""If more changed keys wait to be copied, `quoit copy` forgets them and passes over all keys again."""

STREAMS_MAX = 32
"""Open streams of the admin port. A further one is refused, or replaces one of a user who has at least two
more than its own."""
OVERVIEW_TRIPS_MAX = 16
"""Of how many peers a node reports the round trip."""
CHRONICLE_SAMPLES_MAX = 6 * 3600
CHRONICLE_EVENTS_MAX = 5000
CHRONICLE_LEADERS_MAX = 10_000
CHRONICLE_SCENE_BYTES_MAX = 8 * 1024 * 1024
"""What the chronicle keeps in memory. The oldest records go. Each file of scenes has that size, too."""
CHRONICLE_FILE_BYTES_MAX = 2 * 1024 * 1024
"""The size of the chronicle's other files."""
DISK_WAITS_MAX = 200
"""Administrative requests of one kind that wait for a hanging disk. Further ones are refused. This exceeds
the connections of the admin port, which therefore reaches it only if callers give up."""
CHRONICLE_WRITES_MAX = 64
"""Writes of the chronicle that wait for the disk. Further records stay only in memory."""
CHRONICLE_POINTS_MAX = 2000
"""Points of one answer of /v1/history. The steps become longer."""

invariant(BULK_BYTES_DEFAULT <= BULK_BYTES_MAX, "default value limit above the protocol's")
# A replica proposes a batch while up to BATCH_BYTES_MAX are in flight. All of this must fit into one frame,
# because a Paxos promise reports every entry that may not be chosen yet.
invariant(
    BATCH_BYTES_MAX + ENTRY_BYTES_MAX + FRAME_HEAD_BYTES_MAX <= FRAME_BYTES_MAX,
    "the batches in flight must fit into a frame",
)
AGE_MS_MAX = 30 * 24 * 3600 * 1000
"""The greatest age of data that a client can accept (READONLY)."""

# A request has up to 32 MiB in a million arguments, and each argument adds up to 18 bytes to the entry. So
# the effects of a single command fit, but a transaction can be too large, for instance if it copies a large
# value many times.
invariant(
    REQUEST_BYTES_DEFAULT + 18 * 1024 * 1024 <= ENTRY_BYTES_MAX, "a command must fit into an entry"
)
