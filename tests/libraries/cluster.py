"""Uses the redis guest through the cluster client of redis-py. The argument is a node's port."""

import sys

from redis.cluster import RedisCluster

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
    assert client.delete(*keys) == len(keys)
