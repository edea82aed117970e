"""Checkers: each one watches one promise in every simulated run. A mutant proves that it can fail.

linearizable  each key behaves as one string that clients change one at a time
changes       consumers of the feed get every change once, and in the order of its key
collections   elements leave a queue once; no field and no page of a collection is lost
durability    acknowledged writes are in every replica's data at the end
election      each shard has at most one leader per term, and a new leader has all committed entries
log_matching  entries with the same index and term are equal, and so are all entries before them
memory        a node holds only a bounded amount for clients that do not read their replies
moments       the entries of all shards up to any moment contain whole transactions only
serializable  transactions on several keys seem to run one at a time
replicas      replicas apply the same entries, and have equal data at the same applied index
"""
