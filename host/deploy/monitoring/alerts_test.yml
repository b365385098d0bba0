# Run with `promtool test rules alerts_test.yml`. Each rule is checked before and after it fires.
rule_files: [alerts.yml]
evaluation_interval: 1m

tests:
  - interval: 1m
    input_series:
      - series: up{job="vnode",instance="a"}
        values: 1x9 0x30
      - series: vnode_ready{job="vnode",instance="a"}
        values: 1x9 stale
      - series: up{job="other",instance="a"}
        values: 0x40
    alert_rule_test:
      - {alertname: VnodeDown, eval_time: 11m}
      - alertname: VnodeDown
        eval_time: 13m
        exp_alerts:
          - exp_labels: {job: vnode, instance: a, severity: critical}
            exp_annotations:
              summary: a does not answer scrapes.
              description: Check the process and its machine.

  # A node that was never scraped, for more than a day, and one in a job with another name.
  - interval: 2m
    input_series:
      - series: up{job="vnode-eu",instance="a"}
        values: 0x800
      - series: up{job="orders",instance="b"}
        values: 0x800
      - series: vnode_ready{job="orders",instance="c"}
        values: 1x800
    alert_rule_test:
      - alertname: VnodeDown
        eval_time: 26h
        exp_alerts:
          - exp_labels: {job: vnode-eu, instance: a, severity: critical}
            exp_annotations:
              summary: a does not answer scrapes.
              description: Check the process and its machine.
          - exp_labels: {job: orders, instance: b, severity: critical}
            exp_annotations:
              summary: b does not answer scrapes.
              description: Check the process and its machine.

  - interval: 1m
    input_series:
      - series: up{job="vnode",instance="a"}
        values: 1x9 stale
      - series: vnode_ready{job="vnode",instance="a"}
        values: 1x9 stale
      - series: up{job="other",instance="a"}
        values: 1x40
    alert_rule_test:
      - {alertname: VnodeTargetsMissing, eval_time: 14m}
      - alertname: VnodeTargetsMissing
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: Prometheus scrapes no node.
              description: Check the scrape job and its service discovery.

  - interval: 1m
    input_series:
      - series: vnode_access_logins_total{job="vnode",instance="a",outcome="ok"}
        values: 0+100x40
      - series: vnode_access_logins_total{job="vnode",instance="a",outcome="failed"}
        values: 0x9 10+10x30
    alert_rule_test:
      - {alertname: VnodeLoginFailures, eval_time: 19m}
      - alertname: VnodeLoginFailures
        eval_time: 22m
        exp_alerts:
          - exp_labels: {job: vnode, severity: warning}
            exp_annotations:
              summary: More than one login a minute keeps failing.
              description: A client has outdated credentials, or someone is guessing; see the nodes' logs.

  - interval: 1m
    input_series:
      - series: vnode_ready{job="vnode",instance="a"}
        values: 1x9 0x30
    alert_rule_test:
      - {alertname: VnodeNotReady, eval_time: 14m}
      - alertname: VnodeNotReady
        eval_time: 16m
        exp_alerts:
          - exp_labels: {job: vnode, instance: a, severity: critical}
            exp_annotations:
              summary: a is not ready.
              description: GET /readyz lists the failing checks.

  - interval: 1m
    input_series:
      - series: vnode_peer_up{job="vnode",instance="a",peer="b"}
        values: 1x9 0x30
      - series: vnode_peer_up{job="vnode",instance="a",peer="c"}
        values: 1x40
    alert_rule_test:
      - {alertname: VnodePeerDown, eval_time: 14m}
      - alertname: VnodePeerDown
        eval_time: 16m
        exp_alerts:
          - exp_labels: {job: vnode, instance: a, peer: b, severity: warning}
            exp_annotations:
              summary: a sees b as down.
              description: Start the node, or check the network between the two.

  - interval: 1m
    input_series:
      - series: vnode_peer_clock_skew_seconds{job="vnode",instance="a",peer="b"}
        values: 0x9 -3x30
      - series: vnode_peer_rtt_seconds{job="vnode",instance="a",peer="b"}
        values: 0.001x40
      - series: vnode_peer_clock_skew_seconds{job="vnode",instance="a",peer="slow"}
        values: 1.1x40
      - series: vnode_peer_rtt_seconds{job="vnode",instance="a",peer="slow"}
        values: 1.9x40
    alert_rule_test:
      - {alertname: VnodeClockSkew, eval_time: 14m}
      - alertname: VnodeClockSkew
        eval_time: 16m
        exp_alerts:
          - exp_labels: {job: vnode, instance: a, peer: b, severity: warning}
            exp_annotations:
              summary: The clocks of a and b differ by more than a second.
              description: Synchronize them with NTP.

  - interval: 1m
    input_series:
      - series: vnode_tls_certificate_expiry_timestamp_seconds{job="vnode",instance="a",certificate="peer"}
        values: 1210200x40
    alert_rule_test:
      - {alertname: VnodeCertificateExpiresSoon, eval_time: 20m}
      - alertname: VnodeCertificateExpiresSoon
        eval_time: 22m
        exp_alerts:
          - exp_labels: {job: vnode, instance: a, certificate: peer, severity: warning}
            exp_annotations:
              summary: The peer certificate of a expires within 14 days.
              description: Replace the file; the node reloads it.

  - interval: 1m
    input_series:
      - series: vnode_tls_certificate_expiry_timestamp_seconds{job="vnode",instance="a",certificate="peer"}
        values: 173400x40
    alert_rule_test:
      - {alertname: VnodeCertificateExpiresNow, eval_time: 9m}
      - alertname: VnodeCertificateExpiresNow
        eval_time: 11m
        exp_alerts:
          - exp_labels: {job: vnode, instance: a, certificate: peer, severity: critical}
            exp_annotations:
              summary: The peer certificate of a expires within 2 days, or has expired.
              description: Replace the file now; connections fail once it has expired.

  - interval: 1m
    input_series:
      - series: vnode_storage_writable{job="vnode",instance="a"}
        values: 1x9 0x30
    alert_rule_test:
      - {alertname: VnodeStorageReadOnly, eval_time: 10m}
      - alertname: VnodeStorageReadOnly
        eval_time: 12m
        exp_alerts:
          - exp_labels: {job: vnode, instance: a, severity: critical}
            exp_annotations:
              summary: a refuses writes.
              description: Its disk or memory is full, or its disk has failed; see `host status`.

  - interval: 1m
    input_series:
      - series: vnode_disk_free_bytes{job="vnode",instance="a"}
        values: 11x9 9x30
      - series: vnode_disk_size_bytes{job="vnode",instance="a"}
        values: 100x40
    alert_rule_test:
      - {alertname: VnodeDiskAlmostFull, eval_time: 19m}
      - alertname: VnodeDiskAlmostFull
        eval_time: 21m
        exp_alerts:
          - exp_labels: {job: vnode, instance: a, severity: warning}
            exp_annotations:
              summary: Less than 10% of the disk of a is free.
              description: Free space, enlarge the disk or add nodes.

  - interval: 1m
    input_series:
      - series: vnode_storage_used_bytes{job="vnode",instance="a"}
        values: 89x9 91x30
      - series: vnode_storage_max_bytes{job="vnode",instance="a"}
        values: 100x40
      - series: vnode_storage_used_bytes{job="vnode",instance="unlimited"}
        values: 500x40
      - series: vnode_storage_max_bytes{job="vnode",instance="unlimited"}
        values: 0x40
    alert_rule_test:
      - {alertname: VnodeMemoryAlmostFull, eval_time: 19m}
      - alertname: VnodeMemoryAlmostFull
        eval_time: 21m
        exp_alerts:
          - exp_labels: {job: vnode, instance: a, severity: warning}
            exp_annotations:
              summary: The rows of a take more than 90% of --memory-max.
              description: Delete keys, add nodes or raise the limit.

  - interval: 1m
    input_series:
      - series: vnode_transfer_oldest_wait_seconds{job="vnode",instance="a"}
        values: 0+60x40
    alert_rule_test:
      - {alertname: VnodeTransferStuck, eval_time: 15m}
      - alertname: VnodeTransferStuck
        eval_time: 16m
        exp_alerts:
          - exp_labels: {job: vnode, instance: a, severity: warning}
            exp_annotations:
              summary: A transfer of a has waited for more than 15 minutes.
              description: '`host transfers` says why.'

  - interval: 1m
    input_series:
      - series: vnode_incomplete_partitions{job="vnode",instance="a"}
        values: 3x70
    alert_rule_test:
      - {alertname: VnodeReplicasIncomplete, eval_time: 59m}
      - alertname: VnodeReplicasIncomplete
        eval_time: 61m
        exp_alerts:
          - exp_labels: {job: vnode, instance: a, severity: warning}
            exp_annotations:
              summary: a has had incomplete partitions for an hour.
              description: Stop no other node; `host status` says what the refill waits for.

  - interval: 1m
    input_series:
      - series: vnode_quorum_failures_total{job="vnode",instance="a"}
        values: 0 5x9 6+1x30
    alert_rule_test:
      - {alertname: VnodeQuorumFailures, eval_time: 10m}
      - alertname: VnodeQuorumFailures
        eval_time: 20m
        exp_alerts:
          - exp_labels: {job: vnode, instance: a, severity: critical}
            exp_annotations:
              summary: Commands on a keep failing with NOREPLICAS.
              description: Start the nodes that are down; see `host status`.

  - interval: 1m
    input_series:
      - series: vnode_strong_ranges_unavailable{job="vnode",instance="a",service="kv"}
        values: 0x9 2x30
      - series: vnode_strong_ranges_unavailable{job="vnode",instance="b",service="kv"}
        values: 0x9 2x30
    alert_rule_test:
      - {alertname: VnodeStrongRangesUnavailable, eval_time: 10m}
      - alertname: VnodeStrongRangesUnavailable
        eval_time: 12m
        exp_alerts:
          - exp_labels: {job: vnode, service: kv, severity: critical}
            exp_annotations:
              summary: Ranges of kv refuse commands.
              description: Start the nodes that are down; `host service show` lists the in-sync sets.

  - interval: 1m
    input_series:
      - series: vnode_strong_ranges_degraded{job="vnode",instance="a",service="kv"}
        values: 2x40
    alert_rule_test:
      - {alertname: VnodeStrongRangesDegraded, eval_time: 14m}
      - alertname: VnodeStrongRangesDegraded
        eval_time: 16m
        exp_alerts:
          - exp_labels: {job: vnode, service: kv, severity: warning}
            exp_annotations:
              summary: Ranges of kv have fewer in-sync copies than they should.
              description: Stop no other node until this alert has cleared.

  - interval: 1m
    input_series:
      - series: vnode_guest_traps_total{job="vnode",instance="a",service="kv",reason="trap"}
        values: 0 1x14 2+1x30
    alert_rule_test:
      - {alertname: VnodeGuestTraps, eval_time: 15m}
      - alertname: VnodeGuestTraps
        eval_time: 30m
        exp_alerts:
          - exp_labels: {job: vnode, service: kv, severity: warning}
            exp_annotations:
              summary: The guest of kv keeps failing.
              description: '`host logs kv` shows the backtraces.'

  - interval: 1m
    input_series:
      - series: vnode_guest_vnodes{job="vnode",instance="a",service="kv",digest="1"}
        values: 32x80
      - series: vnode_guest_vnodes{job="vnode",instance="b",service="kv",digest="1"}
        values: 32x9 stale
      - series: vnode_guest_vnodes{job="vnode",instance="b",service="kv",digest="2"}
        values: _x10 32x70
    alert_rule_test:
      - {alertname: VnodeGuestVersionSkew, eval_time: 69m}
      - alertname: VnodeGuestVersionSkew
        eval_time: 71m
        exp_alerts:
          - exp_labels: {job: vnode, service: kv, severity: warning}
            exp_annotations:
              summary: kv has run more than one guest version for an hour.
              description: Finish the rollout or roll it back; see `host guest show`.

  - interval: 1m
    input_series:
      - series: vnode_dead_letters{job="vnode",instance="a",service="kv"}
        values: 0x9 1x30
    alert_rule_test:
      - {alertname: VnodeDeadLetters, eval_time: 14m}
      - alertname: VnodeDeadLetters
        eval_time: 16m
        exp_alerts:
          - exp_labels: {job: vnode, service: kv, severity: warning}
            exp_annotations:
              summary: Timers or messages of kv have failed for good.
              description: '`host effects dead-letters kv` lists, retries and deletes them.'

  - interval: 1m
    input_series:
      - series: vnode_task_panics_total{job="vnode",instance="a"}
        values: 0x9 1x30
    alert_rule_test:
      - {alertname: VnodeTaskPanicked, eval_time: 9m}
      - alertname: VnodeTaskPanicked
        eval_time: 11m
        exp_alerts:
          - exp_labels: {job: vnode, instance: a, severity: warning}
            exp_annotations:
              summary: A background task of a has panicked.
              description: 'This is a bug: report it with the log.'

  - interval: 15s
    input_series:
      - series: vnode_overloaded{job="vnode",instance="a",problem="quota_reached"}
        values: 0x39 1x80
    alert_rule_test:
      - {alertname: VnodeOverloaded, eval_time: 14m}
      - alertname: VnodeOverloaded
        eval_time: 17m
        exp_alerts:
          - exp_labels: {job: vnode, instance: a, problem: quota_reached, severity: warning}
            exp_annotations:
              summary: a keeps refusing or delaying work (quota_reached).
              description: '`host status` on that node shows the cause and the next step.'
