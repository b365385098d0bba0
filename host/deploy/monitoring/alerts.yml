# Prometheus alert rules. They assume one scrape job for each cluster, named "vnode" or "vnode-…".
groups:
  - name: vnode
    rules:
      - alert: VnodeDown
        # A job with another name is recognized for a day after any of its nodes has answered.
        expr: up == 0 and on (job) (up{job=~"vnode(-.+)?"} or last_over_time(vnode_ready[1d]))
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} does not answer scrapes.'
          description: Check the process and its machine.

      - alert: VnodeTargetsMissing
        expr: absent(up{job=~"vnode(-.+)?"}) and absent(vnode_ready)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Prometheus scrapes no node.
          description: Check the scrape job and its service discovery.

      - alert: VnodeNotReady
        expr: vnode_ready == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} is not ready.'
          description: GET /readyz lists the failing checks.

      - alert: VnodePeerDown
        expr: vnode_peer_up == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} sees {{ $labels.peer }} as down.'
          description: Start the node, or check the network between the two.

      - alert: VnodeClockSkew
        expr: abs(vnode_peer_clock_skew_seconds) - vnode_peer_rtt_seconds / 2 > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The clocks of {{ $labels.instance }} and {{ $labels.peer }} differ by more than a second.
          description: Synchronize them with NTP.

      - alert: VnodeCertificateExpiresSoon
        expr: vnode_tls_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The {{ $labels.certificate }} certificate of {{ $labels.instance }} expires within 14 days.
          description: Replace the file; the node reloads it.

      - alert: VnodeCertificateExpiresNow
        expr: vnode_tls_certificate_expiry_timestamp_seconds - time() < 2 * 86400
        labels: {severity: critical}
        annotations:
          summary: The {{ $labels.certificate }} certificate of {{ $labels.instance }} expires within 2 days, or has expired.
          description: Replace the file now; connections fail once it has expired.

      - alert: VnodeStorageReadOnly
        expr: vnode_storage_writable == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} refuses writes.'
          description: Its disk or memory is full, or its disk has failed; see `host status`.

      - alert: VnodeDiskAlmostFull
        expr: vnode_disk_free_bytes / vnode_disk_size_bytes < 0.1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: Less than 10% of the disk of {{ $labels.instance }} is free.
          description: Free space, enlarge the disk or add nodes.

      - alert: VnodeMemoryAlmostFull
        expr: vnode_storage_used_bytes / (vnode_storage_max_bytes > 0) > 0.9
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The rows of {{ $labels.instance }} take more than 90% of --memory-max.
          description: Delete keys, add nodes or raise the limit.

      - alert: VnodeTransferStuck
        expr: vnode_transfer_oldest_wait_seconds > 900
        labels: {severity: warning}
        annotations:
          summary: A transfer of {{ $labels.instance }} has waited for more than 15 minutes.
          description: '`host transfers` says why.'

      - alert: VnodeReplicasIncomplete
        expr: vnode_incomplete_partitions > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} has had incomplete partitions for an hour.'
          description: Stop no other node; `host status` says what the refill waits for.

      - alert: VnodeQuorumFailures
        expr: rate(vnode_quorum_failures_total[2m]) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: Commands on {{ $labels.instance }} keep failing with NOREPLICAS.
          description: Start the nodes that are down; see `host status`.

      - alert: VnodeStrongRangesUnavailable
        expr: max by (job, service) (vnode_strong_ranges_unavailable) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: Ranges of {{ $labels.service }} refuse commands.
          description: Start the nodes that are down; `host service show` lists the in-sync sets.

      - alert: VnodeStrongRangesDegraded
        expr: max by (job, service) (vnode_strong_ranges_degraded) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Ranges of {{ $labels.service }} have fewer in-sync copies than they should.
          description: Stop no other node until this alert has cleared.

      - alert: VnodeOverloaded
        expr: max_over_time(vnode_overloaded[1m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} keeps refusing or delaying work ({{ $labels.problem }}).'
          description: '`host status` on that node shows the cause and the next step.'

      - alert: VnodeGuestTraps
        expr: sum by (job, service) (rate(vnode_guest_traps_total[5m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: The guest of {{ $labels.service }} keeps failing.
          description: '`host logs {{ $labels.service }}` shows the backtraces.'

      - alert: VnodeGuestVersionSkew
        expr: count by (job, service) (count by (job, service, digest) (vnode_guest_vnodes)) > 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.service }} has run more than one guest version for an hour.'
          description: Finish the rollout or roll it back; see `host guest show`.

      - alert: VnodeDeadLetters
        expr: sum by (job, service) (vnode_dead_letters) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: Timers or messages of {{ $labels.service }} have failed for good.
          description: '`host effects dead-letters {{ $labels.service }}` lists, retries and deletes them.'

      - alert: VnodeLoginFailures
        expr: sum by (job) (rate(vnode_access_logins_total{outcome!="ok"}[5m])) * 60 > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: More than one login a minute keeps failing.
          description: A client has outdated credentials, or someone is guessing; see the nodes' logs.

      - alert: VnodeTaskPanicked
        expr: increase(vnode_task_panics_total[15m]) > 0
        labels: {severity: warning}
        annotations:
          summary: A background task of {{ $labels.instance }} has panicked.
          description: 'This is a bug: report it with the log.'
