# Three members of the store on one machine, without TLS. See "With Docker Compose" in docs/install.md.
name: fairlead

x-member: &member
  image: ${FAIRLEAD_IMAGE:?set it to the image that you have loaded, such as localhost/etcd:TAG}
  restart: unless-stopped
  stop_grace_period: 30s
  read_only: true
  tmpfs: [/tmp]
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  healthcheck:
    test: [CMD, etcdctl, endpoint, health]
    interval: 10s
    timeout: 10s
    retries: 3
    start_period: 60s
  environment:
    ETCD_DATA_DIR: /var/lib/etcd
    ETCD_LISTEN_CLIENT_URLS: http://0.0.0.0:2379
    ETCD_LISTEN_PEER_URLS: http://0.0.0.0:2380
    ETCD_INITIAL_CLUSTER: etcd1=http://etcd1:2380,etcd2=http://etcd2:2380,etcd3=http://etcd3:2380

services:
  etcd1:
    <<: *member
    command: [etcd, --name=etcd1, "--advertise-client-urls=http://etcd1:2379", "--initial-advertise-peer-urls=http://etcd1:2380"]
    ports: ["127.0.0.1:2379:2379"]
    volumes: ["etcd1:/var/lib/etcd"]
  etcd2:
    <<: *member
    command: [etcd, --name=etcd2, "--advertise-client-urls=http://etcd2:2379", "--initial-advertise-peer-urls=http://etcd2:2380"]
    ports: ["127.0.0.1:22379:2379"]
    volumes: ["etcd2:/var/lib/etcd"]
  etcd3:
    <<: *member
    command: [etcd, --name=etcd3, "--advertise-client-urls=http://etcd3:2379", "--initial-advertise-peer-urls=http://etcd3:2380"]
    ports: ["127.0.0.1:32379:2379"]
    volumes: ["etcd3:/var/lib/etcd"]

volumes:
  etcd1:
  etcd2:
  etcd3:
