"""Uses the redis guest through the cluster client of redis-py. The argument is a node's port."""

import sys

from redis.cluster import LoadBalancingStrategy, RedisCluster

for protocol in (2, 3):
    client = RedisCluster(host="127.0.0.1", port=int(sys.argv[1]), protocol=protocol)
    assert len(client.get_primaries()) == 3
    keys = [f"key:{protocol}:{n}" for n in range(300)]
    pipeline = client.pipeline()
    for key in keys:
        pipeline.set(key, key)
    assert all(pipeline.execute())
    assert client.mget_nonatomic(keys) == [key.encode() for key in keys]
    assert client.cluster_keyslot("foo") == client.keyslot("foo")
    assert len(client.cluster_shards()) == len(client.cluster_nodes()) == 3

    transfer = client.pipeline(transaction=True)
    transfer.decrby("{ada}:checking", 5).incrby("{ada}:savings", 5)
    assert sum(transfer.execute()) == 0
    assert set(client.scan_iter(f"key:{protocol}:*")) == {key.encode() for key in keys}

    # This option makes every connection send READONLY, so each node shows its own slots.
    aware = RedisCluster(
        host="127.0.0.1",
        port=int(sys.argv[1]),
        protocol=protocol,
        load_balancing_strategy=LoadBalancingStrategy.ROUND_ROBIN,
    )
    assert aware.get(keys[0]) == keys[0].encode()
    assert len(list(aware.scan_iter(f"key:{protocol}:*"))) == len(keys)
    assert aware.dbsize(target_nodes=RedisCluster.PRIMARIES) == len(keys) + 2
    assert client.delete(*keys) == len(keys)
