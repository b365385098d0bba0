# Three nodes on one machine, without TLS or users. Their ports are published on loopback only.
name: vnode

x-node: &node
  image: vnode-host
  command:
    - --vnode=kv
    - --peer=0.0.0.0:7381
    - --join=node1:7381,node2:7381,node3:7381
    - --auto-commit
  # A node that leaves the cluster exits, and would be restarted and join again. Before
  # `cluster leave`, run `docker update --restart=no` on its container.
  restart: unless-stopped
  stop_grace_period: 60s
  ulimits:
    nofile: 65536

services:
  node1:
    <<: *node
    environment: {VNODE_NAME: node1, VNODE_ADVERTISE: "node1:7381"}
    ports: ["127.0.0.1:7379:7379", "127.0.0.1:7380:7380"]
    volumes: ["node1:/data"]
  node2:
    <<: *node
    environment: {VNODE_NAME: node2, VNODE_ADVERTISE: "node2:7381"}
    ports: ["127.0.0.1:7389:7379", "127.0.0.1:7390:7380"]
    volumes: ["node2:/data"]
  node3:
    <<: *node
    environment: {VNODE_NAME: node3, VNODE_ADVERTISE: "node3:7381"}
    ports: ["127.0.0.1:7399:7379", "127.0.0.1:7400:7380"]
    volumes: ["node3:/data"]

volumes:
  node1:
  node2:
  node3:
