//! The commands that the generator chooses from.
//!
//! `a|b` is one of the words, `[a b]` is optional, and `{a b}` is repeated one to three times.
//! `$name` is a random word of that kind; see `Generator::word`. A template that starts with `!` is
//! never garbled, because the result could block forever or be undefined in Redis.

/// Commands that may also be queued in a transaction.
pub(super) const KEYED: &[&str] = &[
    // Strings
    "GET|STRLEN|INCR|DECR|GETDEL $string",
    "SET $string $value",
    "SET $string $value [NX|XX] [GET] [EX|PX $ttl] [XX|KEEPTTL|GET]",
    "SET $string $value [KEEPTTL] [EXAT $unix] [PXAT $unixms]",
    "SETNX|GETSET|APPEND $string $value",
    "SETEX|PSETEX $string $ttl $value",
    "GETEX $string [EX|PX $ttl] [PERSIST]",
    "GETEX $string EXAT|PXAT $unixms|1",
    "MGET {$key}",
    "!MSET {$string $value}",
    "MSETNX {$string $value}",
    "GETRANGE|SUBSTR $string $index $index",
    "SETRANGE $string $count $value",
    "INCRBY|DECRBY $string $integer",
    "INCRBYFLOAT $string $float",
    "LCS $string $string [LEN] [IDX] [MINMATCHLEN $count] [WITHMATCHLEN]",
    // Keys
    "DEL|UNLINK|EXISTS|TOUCH {$key}",
    "TYPE|TTL|PTTL|EXPIRETIME|PEXPIRETIME|PERSIST $key",
    "EXPIRE|PEXPIRE $key $ttl [NX|XX|GT|LT] [XX|GT|LT]",
    "EXPIREAT $key $unix [NX|XX|GT|LT]",
    "PEXPIREAT $key $unixms [NX|XX|GT|LT]",
    "RENAME|RENAMENX|COPY $hash $hash",
    "RENAME|RENAMENX|COPY $list $list",
    "COPY $zset $zset [DB 0|-1] [REPLACE]",
    "SORT|SORT_RO $list|$set|$zset [LIMIT $index $index] [ASC|DESC] [ALPHA]",
    "!SORT lex BY nosort [LIMIT $count $index] [DESC]",
    // Hashes
    "HSET|HMSET $hash {$member $value}",
    "HSETNX $hash $member $value",
    "HGET|HEXISTS|HSTRLEN $hash $member",
    "HDEL|HMGET $hash {$member}",
    "HLEN|HKEYS|HVALS|HGETALL $hash",
    "HINCRBY $hash $member $integer",
    "HINCRBYFLOAT $hash $member $float",
    "!HRANDFIELD $hash [$index|x [WITHVALUES|x]]",
    // List commands
    "LPUSH|RPUSH $list {$member}",
    "LPUSH|RPUSH|LPUSHX|RPUSHX $list {$member}",
    "LPOP|RPOP $list [$count]",
    "LLEN $list",
    "LINDEX $list $index",
    "LRANGE|LRANGE|LTRIM $list $index $index",
    "LSET|LREM $list $index $member",
    "LINSERT $list BEFORE|AFTER $member $member",
    "LPOS $list $member [RANK $index] [COUNT $count] [MAXLEN $count]",
    "LMOVE $list $list LEFT|RIGHT LEFT|RIGHT",
    "RPOPLPUSH $list $list",
    "LMPOP 2 $list $list LEFT|RIGHT [COUNT $count]",
    "!BLPOP|BRPOP {$list} $timeout",
    "!BLMPOP $timeout 2|2|2|0|3 $list $list LEFT|RIGHT [COUNT $count]",
    // Sets
    "SADD $set {$member}",
    "SADD|SREM|SMISMEMBER $set {$member}",
    "SISMEMBER $set $member",
    "SCARD|SMEMBERS $set",
    "SMOVE $set $set $member",
    "!SRANDMEMBER $set [$index|x [x]]",
    "SUNION|SINTER|SDIFF {$set}",
    "SUNIONSTORE|SINTERSTORE|SDIFFSTORE $set {$set}",
    "SINTERCARD 2 $set $set [LIMIT $count]",
    // Sorted sets
    "ZADD $zset {$score $member}",
    "ZADD $zset [NX|XX] [GT|LT] [CH] {$score $member}",
    "ZADD $zset [NX|XX|GT|LT] INCR $score $member",
    "ZINCRBY $zset $score $member",
    "ZREM|ZMSCORE $zset {$member}",
    "ZSCORE|ZRANK|ZREVRANK $zset $member",
    "ZCARD $zset",
    "!ZRANDMEMBER $zset [$index|x [WITHSCORES|x]]",
    "ZRANGE $zset $index $index [REV] [WITHSCORES]",
    "ZRANGE $zset $bound $bound BYSCORE [REV] [LIMIT $index $index] [WITHSCORES]",
    "ZREVRANGE $zset $index $index [WITHSCORES] [LIMIT $count $index]",
    "ZRANGEBYSCORE|ZREVRANGEBYSCORE $zset $bound $bound [WITHSCORES] [LIMIT $count $index]",
    "ZRANGESTORE $zset $zset $index $index [REV]",
    "ZRANGESTORE $zset $zset $bound $bound BYSCORE [REV] [LIMIT $count $index]",
    "ZCOUNT|ZCOUNT|ZREMRANGEBYSCORE $zset $bound $bound",
    "ZREMRANGEBYRANK $zset $index $index",
    "ZPOPMIN|ZPOPMAX $zset [$count]",
    "ZMPOP 2 $zset $zset MIN|MAX [COUNT $count]",
    "!BZPOPMIN|BZPOPMAX {$zset} $timeout",
    "!BZMPOP $timeout 2 $zset $zset MIN|MAX [COUNT $count]",
    "ZUNION|ZINTER 2 $zset $zset|$set [WEIGHTS $score $score] [AGGREGATE SUM|MIN|MAX] [WITHSCORES]",
    "ZUNIONSTORE|ZINTERSTORE $zset 3 $zset $zset|$set $zset [WEIGHTS 1 $score 2] [AGGREGATE MAX]",
    "ZDIFF 2 $zset|$set $zset [WITHSCORES]",
    "ZDIFFSTORE $zset 2 $zset $zset|$set",
    "ZINTERCARD 2 $zset $zset|$set [LIMIT $count]",
    // Lexicographic ranges are defined only if all scores are equal, as they are in `lex`.
    "!ZADD lex {0 $member} {0 $member}",
    "ZRANGEBYLEX|ZREVRANGEBYLEX lex $lex $lex [LIMIT $count $index]",
    "ZRANGE lex $lex $lex BYLEX [REV] [LIMIT $count $index] [WITHSCORES]",
    "ZLEXCOUNT|ZLEXCOUNT|ZREMRANGEBYLEX lex $lex $lex",
];

/// Commands that are sent only outside of transactions.
pub(super) const UNQUEUED: &[&str] = &[
    "KEYS $pattern",
    "DBSIZE",
    // MSET is not sent in transactions. If its last key has no value, the host refuses the command
    // when it is queued, whereas Redis refuses it only when it runs.
    "MSET {$string $value}",
    "!SCAN 0 [MATCH $pattern] [COUNT $count] [TYPE string|HASH|list|set|zset|x]",
    "!HSCAN $hash 0|0|0|x [MATCH $pattern] [COUNT 100|1000|0|x]",
    "!SSCAN $set 0 [MATCH $pattern] [COUNT 100|1000] [TYPE|MATCH]",
    "!ZSCAN $zset 0 [MATCH $pattern] [COUNT 100|1000]",
    "!SPOP $set [$count|-1]",
    // The test does not send these blocking commands in transactions. In a transaction, Redis
    // replies to them with a different nil type than it does after a timeout.
    "!BLMOVE $list $list LEFT|RIGHT LEFT|RIGHT|x $timeout",
    "!BRPOPLPUSH $list $list $timeout",
];

/// Templates for commands that add or remove many members. Each has the command name, the key and
/// the arguments to repeat.
pub(super) const BULK: &[(&str, &str, &str)] = &[
    ("HSET", "$hash", "$many $value"),
    ("LPUSH", "$list", "$many"),
    ("RPUSH", "$list", "$many"),
    ("SADD", "$set", "$many"),
    ("ZADD", "$zset", "$score $many"),
    ("ZADD", "lex", "0 $many"),
    ("HDEL", "$hash", "$many"),
    ("SREM", "$set", "$many"),
    ("ZREM", "$zset", "$many"),
];
