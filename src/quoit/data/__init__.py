"""The data model: what each command does to the keys of one shard.

A command reads and writes a view (view.py) and returns its reply. A batch of commands yields effects
(effects.py), which the log stores. keys.py and record.py define how the engine stores the data, table.py
holds the command table, and commands/ the commands.

This package guarantees:
  - Equal engine state, arguments and time stamps produce equal replies and effects.
  - A command that fails changes nothing.
  - A read changes nothing. If it meets an expired key, the view reports that.

Where it deviates from Redis 7.2, on purpose:
  - OBJECT IDLETIME always answers 0, and OBJECT FREQ is an error, because replicas do not record accesses.
  - OBJECT ENCODING follows from the value alone, with the limits of Redis 7.2. So APPEND does not turn a
    string into `raw`, and a collection that has shrunk is a `listpack` again.
  - MEMORY USAGE estimates the size of a value that has more than about 1 MiB, also with SAMPLES 0.
    If the samples miss the few large elements of a list or stream, the result is far too low, or the node
    reads the whole value while other clients wait.
  - DUMP and FUNCTION DUMP have a format of their own, so RESTORE does not accept what Redis dumped.
  - EXPIRE, PERSIST, GETEX and their relatives write a string from SET again when they change its expiry time.
    That costs as much as the SET did, and counts toward the 52 MiB that a transaction may change.
  - GETEX refuses an invalid expiry time even if the key does not exist.
  - A hash whose fields have all expired exists until it is read or the leader deletes it, usually within
    0.1 s.
  - PFCOUNT only reads. It does not store the count in the string.
  - XINFO estimates the figures of the radix tree, because quoit has none. It counts the lag of a group, which
    Redis estimates. A consumer's `idle` time goes on while XREADGROUP with BLOCK finds nothing, so it does
    not show whether the consumer is alive.
  - RANDOMKEY favours the keys of small shards, and keys that share their `{tag}` with few others.
  - With write-all, or in scripts and transactions over several shards, two nodes can draw the same random
    members within one millisecond.
  - SCAN looks at no more than 10,000 keys per call and shard, whatever COUNT says. It refuses a negative
    cursor.
  - The cursors of SCAN and its relatives take only digits, and stream IDs take no spaces. Redis also accepts
    the cursor `+1`, and spaces before an ID.
  - Sets have no order, and a hash keeps the order of insertion only until it exceeds about 1 KiB. Redis
    promises no order either, but keeps it in any `listpack`, and sorts an `intset`.
  - HSCAN, SSCAN and ZSCAN can need several calls once a collection has exceeded about 1 KiB. Redis returns a
    whole `listpack` or `intset` at once. Always continue until the cursor is 0, even after an empty reply.
  - With `~`, XADD and XTRIM may keep another number of surplus entries than Redis does.
  - The counters of a stream, such as `entries-added`, stop at 2^63 - 1 instead of becoming negative.
  - XADD removes no more than 500,000 old entries per call. The next calls go on until the limit is reached.
  - ZREMRANGEBYSCORE, ZREMRANGEBYLEX, and ZREMRANGEBYRANK with a last rank like -1001 remove more than about
    70,000 members in several steps, and other clients may see a part of it. Not in a script or a MULTI.
    If the shard fails in between, the error is `UNKNOWN`. After any error, some members may be gone, even
    without a keyspace notification. Send the command again. If the leader changes in between, or a split or
    merge moves the key to another shard, the reply can be too low.
    If another node leads the shard, or the client has hung up, such a removal ends with the first step that
    is done after 3 seconds, and its reply is `UNKNOWN this was applied in part`. Each step also removes
    members that were added to the range meanwhile. If `quoit.connect` sends a single removal again to the
    leader's node, as after a time-out, the repetition goes on with it. Only the last step sends the keyspace
    notification, so there is none if other clients have removed the rest by then.
  - Ranges of names (BYLEX, ZLEXCOUNT) need equal scores. Members above the lowest score count as greater than
    any name, so ZREMRANGEBYLEX up to `+` removes them all. Redis promises nothing for different scores
    either, but finds the right members if the scores rise with the names.
  - INCRBYFLOAT, HINCRBYFLOAT and time-outs do not take hexadecimal numbers. A score of -0 is 0.
    A zero byte does not end a number. SORT takes a number such as 1e-999 for 0, where Redis refuses it.
  - Where Redis leaves the order of SORT open, it may differ: with ALPHA and equal weights, and for a set with
    `BY nosort`.
  - SORT with ALPHA and Lua's `<` compare bytes, so `B` comes before `a`. Redis uses the locale of its server.
  - In a pattern, a range such as `[a-z]` compares unsigned bytes. Redis on x86 puts those above 127 first.
    The pattern `**` also matches an empty name.
  - While a watched key does not exist, EXEC also fails if another key of its slot was deleted since WATCH.
    In databases 1 to 15, one in 16,384 other keys has this effect. EXEC may also fail if the key had just
    expired or been deleted when WATCH ran, after FLUSHDB of another database, and after a merge of shards.
    It may also fail if the shard has got a new leader since WATCH, as during a rolling restart.
    It can succeed if one transaction over several shards has created the key and deleted it again.
  - For WATCH, a stream also changes with XSETID and with its groups, as by XACK or XREADGROUP. An LTRIM that
    removes nothing is no change.
  - Blocked clients of one node are served in the order of their arrival, but not those of different nodes.
  - The time-out of a blocking command counts from its arrival, even if it waits behind others of a pipeline.
  - A time-out may be up to about 2^63 milliseconds. A negative one is refused, however small it is.
    If a command has BLOCK twice, the first one counts.
  - A waiting XREADGROUP reads again after any change of its stream. So it gets entries right after XGROUP
    SETID, and creates its consumer again right after XGROUP DELCONSUMER. Redis waits for the next entry.
  - A waiting reader of a stream waits on if new entries are gone at once, as with `XADD MAXLEN 0`. Redis 7.0
    answers with an empty list.
  - If a key gets another type while commands wait for it, a BLMOVE or BRPOPLPUSH that is first in line ends
    with WRONGTYPE. Others, except XREADGROUP, wait on, but get nothing from the keys that they name after
    that one. XREAD gets nothing from any of its keys meanwhile, and a pop with several keys loses its place
    in line. A pop or move that is in line behind them at the same node waits, too, even if it is new.
    A move notices the type of its destination only when there is an element to move.
  - LCS is refused if its table would exceed 32 MiB.
  - SINTERCARD and ZINTERCARD compute the whole intersection, so LIMIT does not make them faster.
  - A Lua script that fails changes nothing. Redis keeps what the script wrote before it failed.
  - If a script's own error begins with BUSY, CLUSTERDOWN, DISKFULL, LOADING, MASTERDOWN or
    `UNKNOWN maybe applied`, it gets the code ERR before that. Clients would otherwise take it for an answer
    of the node. quoit's client still raises OutcomeUnknown for the last one, and for `UNKNOWN this ...`.
    If a read-only script answers `UNKNOWN maybe applied`, the client tries again and raises ConnectionError.
    An exact copy of the node's error `ERR too much would be sent ...` may become UNKNOWN.
  - Scripts have [limits](limits.md#scripts-and-transactions) of time and memory, so SCRIPT KILL never finds
    one.
  - A node that has just become a shard's leader may answer EVALSHA with NOSCRIPT, as a replica of Redis does.
    In a MULTI, such an EVALSHA makes EXEC answer EXECABORT, and nothing is changed, unless a client has sent
    the script with EVAL through the same node before.
  - After EVAL or EVAL_RO, other nodes may still answer NOSCRIPT. SCRIPT LOAD goes to all leaders. SCRIPT
    FLUSH goes only to these, so a write-all follower may go on answering EVALSHA_RO.
    A flushed script can run again when a former leader, or a node that was cut off, begins to lead.
    In a cluster, begin a pipeline with SCRIPT LOAD if its calls of a new script go to different shards.
    SCRIPT LOAD also succeeds if it cannot reach some leaders, and these may answer NOSCRIPT afterwards.
  - In a pipeline, an EVALSHA may reach another node as an EVAL if an earlier EVAL of its script went to
    another shard. SLOWLOG then shows an EVAL, and the script runs even if that EVAL has not, or another
    client has sent SCRIPT FLUSH. If such a call has invalid arguments, the next ones can get NOSCRIPT.
    An EVALSHA, or a SCRIPT EXISTS in a MULTI, can already find the script of a later EVAL in another shard.
  - A node that leads no shard keeps the scripts that it has forwarded with EVAL, even after SCRIPT FLUSH. An
    EVALSHA in a MULTI, or of a user with limited rights, then runs such a script and loads it at the leader.
    If the first call in the MULTI has invalid arguments, the later ones can get NOSCRIPT. For a forwarded
    script that does not compile, EVALSHA can give that error instead of NOSCRIPT.
  - After an EXEC that answers UNKNOWN, a SELECT in it has not changed the connection's database, although the
    writes may take effect. Select the database again before the next command.
  - In a MULTI, SCRIPT LOAD, SCRIPT EXISTS and SCRIPT FLUSH use only the cache of the node that runs the
    transaction. Send them outside MULTI to reach the leaders of all shards.
    Changes of that cache stay if the transaction begins again, as when a script uses a key of another shard
    that KEYS does not name. So a SCRIPT FLUSH can cause EXECABORT for an EVALSHA before it, and SCRIPT EXISTS
    can find a script that a later command adds.
  - In a MULTI, INFO leaves out the section `keyspace`. `INFO keyspace`, CLUSTER COUNTKEYSINSLOT and CLUSTER
    GETKEYSINSLOT answer with an error there, and the other commands still run. Use DBSIZE to count keys.
  - SUBSCRIBE, UNSUBSCRIBE, their forms for patterns and sharded channels, HELLO, AUTH and MONITOR are refused
    inside a MULTI. EXEC then answers EXECABORT, and nothing is changed.
  - The variables of a function library are set anew when the effects of a call may be lost: after an error,
    after a call with keys of several shards, and when another node becomes the leader. Each node has its own
    variables, and may keep them if the library is replaced or loaded again with the same source.
    So a variable must not hold the value of a key that calls with keys of several shards change. In a
    MULTI, the keys of the other commands and the watched keys count as keys of the call. The variables
    are also set anew when they need [too much memory](limits.md#scripts-and-transactions), and when a
    shard with several replicas splits.
  - The shards that a node leads share these variables. So a call can commit a value from an earlier call that
    another shard then loses in a change of leader. If a function reserves blocks of IDs, it can give one out
    twice; keep a separate block and counter for each `{tag}`.
  - FCALL_RO reads committed keys, but its variables already have the changes of calls that are not committed
    yet. With write-all it can run on a follower, whose variables miss the changes of the leader's calls.
    So call a function with FCALL if its library keeps the values of keys in variables. If FCALL_RO
    meets an expired key, the function runs again, and so changes its variables at least twice.
  - CLIENT ONCE exists only here. With it, a client names its connection and numbers its commands, so that
    nodes recognize the writes that it sends again. In a MULTI, it answers with an error, as does
    CLIENT REPLY SKIP. After ON or OFF there, the reply to EXEC follows the new mode.
  - MONITOR and CLIENT PAUSE concern the node to which the client is connected. A pause lasts up to 24 hours.
  - COMMAND INFO gives FUNCTION LIST, DUMP and STATS the flag `write`. For a subcommand without keys, such
    as OBJECT HELP, COMMAND GETKEYS can answer with an empty list instead of an error.
  - CLIENT PAUSE WRITE also holds every FUNCTION command, and EVAL, EVALSHA and FCALL of code with the flag
    `no-writes`. It does not hold PFCOUNT, and lets EVAL_RO, EVALSHA_RO and FCALL_RO publish.
  - During CLIENT PAUSE, keys go on expiring and sending their events. AUTH, CLIENT, HELLO, QUIT and SELECT
    never wait. A forbidden command gets its NOPERM only after the pause, and INFO does not count paused
    clients in `blocked_clients`.
  - SLOWLOG lists what this node has run as a shard's leader, whichever node the client used.
  - If XREAD with `+` waits for an empty stream, it returns all entries that have come, not only the last.
  - A RESP3 client can get its own message before the reply to its PUBLISH. The pattern `*` also matches a
    channel with an empty name. PUBSUB CHANNELS and SHARDCHANNELS ignore surplus arguments.
  - CLIENT TRACKING with NOLOOP also names the client's own changes.
  - CLIENT TRACKING also names a stream after XSETID, and when its groups change, as by XACK or XREADGROUP.
  - CLIENT TRACKING notes the keys that a script names in KEYS, as Redis 7.0 does, and no others.
  - EVAL_RO, EVALSHA_RO and FCALL_RO may publish. They run again if their reply is lost, so their messages
    can arrive twice. On several shards, a lost reply above 64 KiB can give UNKNOWN instead. On one shard,
    that can happen to a user with limited rights, and to a MULTI that only reads.
  - CONFIG SET notify-keyspace-events changes all nodes, until all are down at the same time. The events for
    new keys (`n`) and missing ones (`m`) do not exist. Each command on a stream sends one event if it
    changes the stream or its groups, such as `xack`, `xclaim` or `xreadgroup`, but no `xtrim` after `xadd`.
    A command sends no event for a stream in which it finds nothing and only marks a consumer as seen.
    An LTRIM that removes nothing sends no event. MSET and MSETNX send one for a key that they name twice.
    A BITFIELD that only lengthens its string sends `setbit`.
  - With OVERFLOW SAT, a BITFIELD SET of -2^63 stores the smallest value of a signed field. Redis stores
    another one.
  - CONFIG SET notify-keyspace-events answers before the other nodes know the setting, so a write that follows
    at once through another node may send no event.
  - A node that has just started shows notify-keyspace-events as empty until it has reached its peers. A
    program that adds its flags to that answer removes all others. It should first wait for a DBSIZE.
  - CONFIG GET shows the flag `n` of notify-keyspace-events even beside `A`. If CONFIG SET names this setting
    twice, the last value counts. Redis refuses that.
  - `INFO keyspace` always has `subexpiry=0`, because quoit does not count the hashes whose fields expire.
  - INFO does not wait while a shard has no leader, as for a moment during a split. It leaves out the section
    `keyspace`, and `INFO keyspace` answers CLUSTERDOWN.
  - An EXEC with arguments, or from a RESP2 subscriber, gets ERR instead of EXECABORT, and ends no MULTI.
  - RESET is answered even after CLIENT REPLY SKIP.
  - In the first line of a script or library, only the value of an option may be in quotes.
  - INFO in a script only has the section `server`, with what is the same on every node. It is a plain string
    even after `redis.setresp(3)`. PING in a script ignores surplus arguments.
  - Scripts cannot call PUBSUB, COMMAND, SLOWLOG, CLUSTER, LOLWUT, WAIT or WAITAOF, nor MEMORY except for
    MEMORY USAGE. They cannot ask for the HELP of a command that they cannot call.
  - The settings of `cjson` and the seed of `math.randomseed` last only until the script or the call ends.
    Strings, `_G` and libraries such as `math` hide their metatables. A script may assign to KEYS and ARGV.
  - A script may assign to `_G` and to any global that it has used, and may change `_G` and the libraries with
    `rawset` or `table.insert`. Other scripts do not see that. `redis` and `server` are two different tables,
    and `table.foreach` finds nothing in a library.
  - If `pcall` catches a table whose `err` is a number, it returns the table instead of the number.
  - Line breaks at the end of a returned `{err = ...}` become spaces. Redis removes them.
  - If a script raises a table that only inherits `err` from its metatable, the client gets
    `ERR unknown error`.
  - If the handler of `xpcall` fails, it is not called again for its own error.
  - The errors of `redis.pcall` lack the field `ignore_error_stats_update`, and `cmsgpack` lacks `_COPYRIGHT`.
  - `redis.set_repl` has no effect: all writes of a script reach the disk and the replicas.
  - Read-only scripts, including those with the flag `no-writes`, may call PUBLISH and PFCOUNT.
  - Scripts cannot call READONLY or READWRITE.
  - The top level of a library may use globals such as `error`, which Redis offers only to its functions.
  - The flags and named arguments of `redis.register_function` are lower case, and `function_name` and
    `description` cannot be numbers. The names of a library's functions must differ in more than case.
  - A Lua string or comment in `[[ ]]` cannot contain `[[`. Write `[=[ ]=]` around it instead.
  - A script's reply has at most 1,000 levels of tables. Close to Lua's limit of 8,000 arguments or results,
    some functions take a few values less than in Redis.
  - `struct` and `{double = ...}` turn -0 into 0, and NaN may have another sign. From 2^62 on, a number may
    have other digits in `redis.call` and `{double = ...}`. Integers beyond 64 bits have other results in
    `struct`. `bit` and `struct` refuse strings such as `nan(1)` and `0x1p9999`; `cjson` refuses the first.
  - `bit` takes the lowest 32 bits of any number. From 2^51 on, Redis takes other bits, so a hash function
    whose products are that large has other results. `struct` extends the sign of integers of more than 8
    bytes, aligns only to powers of 2, and unpacks at most 7,000 values. `struct.size` refuses unknown
    options.
  - A function with four or more parameters may use `...` in ways that Redis does not compile, such as
    `...[1]`. `cmsgpack.pack` takes more arguments than in Redis. `cjson` and `cmsgpack` take a library such
    as `math` for an empty table.
  - `cmsgpack` unpacks unsigned integers from 2^63 on as positive numbers; Redis makes them negative.
    It also unpacks binary strings, and skips a map's entry whose key is nil. Redis refuses both.
  - `cjson` encodes a table with a numeric key from 2^31 on as an object. If the table also has small keys,
    Redis may refuse it or leave that key out.
  - In a Lua function with four or more parameters that uses `...`, a parameter named `arg` keeps its value.
    In Redis it is nil.
  - Where Redis cuts a count, a position or a bound to 32 bits, as in `math.random`, `string.rep`, `unpack`
    and `table.remove`, quoit takes the whole number or refuses it. Infinity and NaN may differ there, too.
  - Lua functions accept some invalid arguments that Redis refuses, as in `math.random(nil)` or `xpcall(f)`.
    `redis.acl_check_cmd` accepts unknown subcommands.
  - Some first lines that Redis refuses are accepted: `#!lua flags` and a lone `#!lua` in a script, and a
    space after `#!` in a library. Rare white space, such as a vertical tab, can count as a space.
  - `FUNCTION FLUSH` with two options gets the error for an unknown option.
  - EVALSHA answers NOSCRIPT for an unknown script even if the number of keys is invalid, too.
  - `collectgarbage` only counts; its other options do nothing and return 0. `string.dump` does not exist,
    `pcall()` without a function fails, and `getmetatable(cjson.null)` is false. Errors about the arguments
    of Lua functions, or in the handler of `xpcall`, may have other texts.
    In a coroutine, `load` raises the error of its reader instead of returning it.
  - An error that a script catches may begin with another position than in Redis, or with none. Errors about
    invalid JSON may name another token. If a script raises an error that ends with `not enough memory`, the
    client gets the error of the memory limit. A script cannot catch an error with exactly that text.
  - In a script, `pairs(_G)` and `next` miss globals that the script has not used yet, and `next` finds
    nothing in a library such as `redis`. `table.insert` refuses positions below -10,000.
  - If a Lua pattern could take long on a string, a slower search runs that the time limit can stop. So
    `(.*),(.*);` needs about a second to find no match in 3,000 bytes with 1,500 commas. Unless a pattern
    begins with plain text that is rare in the string, a megabyte or two can exceed the time limit.
  - A zero byte does not end a script's error or status, or a JSON text.
  - In the slower search, `gsub` keeps a single `%` that ends a replacement, where Redis writes a zero byte,
    and an exhausted iterator of `gmatch` may return nil instead of no value.
    That search also allows more than 32 captures, and lets the function of `gsub` yield.
  - Lua hashes at most 32 bytes of a string, so a script is slow with many long strings that have the same
    length and differ in only a few bytes. Reading 50,000 such JSON texts can exceed the time limit. If a
    table has keys of 32 bytes or more, `pairs`, `cjson` and `cmsgpack` may list its keys in another order.
    Valkey can have another order even for short keys.
  - `cjson` and `cmsgpack` are written in Lua, and `struct.unpack` copies its string in each call. So a
    script that encodes or decodes a few megabytes can exceed the time limit.
  - The error of a call right after `return`, as in `return redis.call(...)`, may not name its line.
  - If the keys of a script are in several shards, it costs least when KEYS names them all. Otherwise the
    node first runs the script without any effect to find its keys. That takes a few rounds if the names
    contain elements of a list (`'user:' .. id`) or a number that counts up, and one round for each key that
    is only named by the value of another one. Commands that the client sends before the script's reply may
    run earlier.
  - A script that uses keys of other shards may begin several times. Its writes take effect once, but a
    message of `redis.log` can appear in the log each time.
  - A script that picks a key at random runs again, and picks anew, if that key is in another shard and not
    in KEYS. So some keys are picked more often. For a fair draw, give the keys a common `{tag}`.
  - KEYS, SCAN, RANDOMKEY, DBSIZE, FLUSHDB and FLUSHALL in a script or a MULTI lock the whole database while
    it is in several shards, so other clients' writes wait until the script or transaction has ended.
  - A change of the libraries of functions reaches all shards together and locks them for a moment. Loading
    a library again with the same source does not.
"""

# Imported here so that the command table is complete for everyone who uses this package.
import quoit.data.commands  # noqa: F401
