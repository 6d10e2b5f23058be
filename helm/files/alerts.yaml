# Prometheus alerting rules; see docs/how-to/monitoring.md.
# Instances are grouped by the label `job`: one job scrapes the nodes of one cluster.
groups:
  - name: rookery-cluster
    rules:
      - alert: RookeryNodeDown
        # Reported by the other nodes: one that is gone may no longer be a target.
        expr: min by (job, member) (rookery_member_up) == 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.member }} of {{ $labels.job }} is down. Check its logs and restart it, or remove it with `rookery cluster forget {{ $labels.member }}`."
      - alert: RookeryNoLeader
        # Any lease comes from a leader that a majority follows. Who leads may change between two scrapes.
        expr: max by (job) (rookery_lease_valid) == 0
        for: 15s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} has no quorum: clients cannot connect, subscribe, or publish at QoS 1 or 2. Start a majority of the voters, and check connectivity between their cluster ports."
      - alert: RookeryNodeWithoutLease
        # A node that has just started has none yet.
        expr: rookery_lease_valid == 0 and on (job, instance) time() - process_start_time_seconds > 300
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has lost contact with the quorum and acknowledges nothing. Check its load, and its connectivity to the other nodes' cluster ports."
      - alert: RookeryNodeStalled
        expr: rookery_stalled == 1
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} is not completing Raft log writes, or not applying committed entries. Check its data volume and its CPU load."
      - alert: RookeryPeerDown
        expr: rookery_peer_up == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot reach {{ $labels.peer }}. If that node is up, check the network and firewalls between them. Meanwhile, QoS 1 and 2 messages are routed through the Raft log."
      - alert: RookeryNodeLags
        expr: rookery_committed_index - rookery_applied_index > 10000
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} unapplied Raft log entries: it is catching up after a restart, or is too slow. Check its CPU and disk. A node that lags too far stops acknowledging."
      - alert: RookeryClockSkew
        expr: abs(rookery_clock_skew_seconds) > 2
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "The clock of {{ $labels.instance }} differs from the other nodes' by {{ $value | humanizeDuration }}. Check its time synchronization."
      - alert: RookeryTimestampsAhead
        expr: max by (job) (rookery_stream_timestamps_ahead_seconds) > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "Stream timestamps are {{ $value | humanizeDuration }} ahead of the date, because the clocks were set back. Replay streams by offset, not by time."
      - alert: RookeryAppliedLate
        expr: histogram_quantile(0.99, sum by (job, le) (rate(rookery_applied_everywhere_duration_seconds_bucket[5m]))) > 0.5
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "In {{ $labels.job }}, SUBACKs and PUBACKs of retained messages wait {{ $value | humanizeDuration }} for the slowest node to apply the Raft log. Compare the nodes' apply lag, disk latency and round-trip times."
      - alert: RookeryNodeRestarts
        expr: changes(rookery_epoch[15m]) > 2
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} started a new epoch {{ $value }} times in 15 minutes. Check its logs: it is restarting, or so slow that its peers declare it down."
      - alert: RookeryElections
        expr: max by (job) (changes(rookery_term[15m])) > 5
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} had {{ $value }} leader elections in 15 minutes, each of which stalls clients. Check CPU usage and the network between the nodes, or raise cluster.election_min_ms and cluster.election_max_ms."
      - alert: RookeryDiskSlow
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(rookery_log_write_duration_seconds_bucket[5m]))) > 0.25
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Disk writes on {{ $labels.instance }} take {{ $value | humanizeDuration }}. Move the data directory to a faster or dedicated disk."

      - alert: RookeryClusterGone
        # Fires even if another cluster can be scraped.
        expr: group by (job) (last_over_time(rookery_build_info[1d])) unless group by (job) (rookery_build_info)
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "No node of {{ $labels.job }} can be scraped: all are down, or Prometheus cannot reach them. If you removed the cluster, this alert resolves within a day."
      - alert: RookeryNotSeen
        expr: absent(rookery_build_info)
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "No Rookery node can be scraped: none is running, or Prometheus has not discovered them. Try `curl http://NODE:18083/metrics` from the Prometheus host, or `curl -k https://…` if the API uses TLS."

  - name: rookery-messages
    rules:
      - alert: RookeryMessagesDropped
        expr: sum by (job, instance, reason) (rate(rookery_messages_dropped_total{reason=~"outbox_full|queue_full"}[5m])) > 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is dropping {{ $value | humanize }} messages/s for slow subscribers ({{ $labels.reason }}). Speed them up, spread the load with shared subscriptions, or raise limits.max_outbox_bytes and limits.max_queued_messages."
      - alert: RookerySessionMessagesDropped
        expr: max by (job) (rate(rookery_session_messages_dropped_total[5m])) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} is dropping {{ $value | humanize }} acknowledged messages/s from full persistent session queues. Find them with `rookery clients ls`. Reconnect their clients, delete unused sessions, or raise limits.max_backlog_bytes or limits.max_session_queued_messages."
      - alert: RookeryMessagesDiscarded
        # RookeryMessagesDropped covers slow_subscriber. The remaining reasons are expected, such as expiry and purged.
        expr: sum by (job, reason) (rate(rookery_messages_discarded_total{reason=~"queue_full|denied|too_large|no_member|overloaded"}[5m])) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} has dropped messages in the last 5 minutes ({{ $labels.reason }}). The log lines `messages dropped` name a client and a topic; `rookery clients show` has the details."
      - alert: RookeryMessagesWithheld
        expr: max by (job) (rookery_withheld_messages) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "The ACL of {{ $labels.job }} withholds {{ $value }} messages, which are dropped after 24 hours. Run `rookery alarms` to find a client, and correct the rule or remove its subscription."
      - alert: RookeryBacklogBudget
        expr: (rookery_backlog_bytes + rookery_backlog_index_bytes or rookery_backlog_bytes) / (rookery_backlog_budget_bytes > 0) >= 0.8
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Backlogs use {{ $value | humanizePercentage }} of the disk budget of {{ $labels.instance }}. At 100%, messages are dropped or publishes refused. Find the largest with `rookery clients ls`, `rookery stream ls` and `rookery queue ls`, and drain or trim them; or raise limits.max_backlog_bytes."
      - alert: RookeryBacklogDamaged
        expr: rookery_backlog_missing_messages > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value }} stored messages are damaged or missing on {{ $labels.instance }}, and no peer has repaired them. Make sure that the other nodes are up, and check its disk. If no node has a copy, run `rookery cluster discard-unreadable`."
      - alert: RookeryStoreFailing
        expr: rookery_backlog_store_failing > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "The message store of {{ $labels.instance }} has I/O errors. Its log names the error: check free space, file permissions and the disk. It recovers without a restart."
      - alert: RookeryArchiveFailing
        expr: rookery_archive_failing > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Archiving or following fails on {{ $labels.instance }}, so recent changes could not be restored. See `rookery archive status`."
      - alert: RookeryFailoverNotReady
        expr: rookery_archive_failover_ready == 0 and max_over_time(rookery_archive_standby_nodes[1d]) > 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} reports that the standby could not take over. See `rookery archive readiness`."
      - alert: RookeryFailoverDegraded
        expr: rookery_archive_standby_nodes_ready < rookery_archive_standby_nodes and rookery_archive_failover_ready == 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} reports that a standby node could not be promoted. See `rookery archive readiness`."
      - alert: RookeryArchiveGap
        expr: rookery_archive_gap > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} reports a gap in the archive. `rookery archive status` shows what can still be restored."
      - alert: RookeryForwardsRefused
        expr: sum by (job, instance) (rate(rookery_forwards_refused_total[5m])) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The forwarding queue from {{ $labels.instance }} to a peer is full. Check the network between the nodes, and the peer's load (rookery_event_loop_lag_seconds)."
      - alert: RookeryQueuesGrow
        expr: max by (job) (rookery_queued_messages) > 10000 and max by (job) (deriv(rookery_queued_messages[30m])) > 1
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "The backlog of offline or slow clients in {{ $labels.job }} keeps growing. Find them with `rookery clients ls`. Let unused sessions expire, or delete them with `rookery clients kick`."

  - name: rookery-streams
    rules:
      - alert: RookeryDeadLetters
        expr: max by (job, queue) (rookery_queue_dead_letters) > 0
        labels:
          severity: warning
        annotations:
          summary: "The work queue {{ $labels.queue }} of {{ $labels.job }} has dead letters: {{ $value }}. Inspect them with `rookery queue dead ls {{ $labels.queue }}`, then redrive or purge them."
      - alert: RookeryWorkQueueNearlyFull
        expr: max by (job, queue) (rookery_queue_usage_ratio) >= 0.8
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "The work queue {{ $labels.queue }} of {{ $labels.job }} is {{ $value | humanizePercentage }} full. At 100%, publishes are refused. Add workers, purge dead letters, or raise its limits."
      - alert: RookeryWorkQueueStalled
        # Raise the threshold for queues whose ack timeout is longer.
        expr: max by (job, queue) (rookery_queue_oldest_age_seconds) > 300
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "The oldest job in the work queue {{ $labels.queue }} of {{ $labels.job }} is {{ $value | humanizeDuration }} old. See `rookery queue show {{ $labels.queue }}`: workers are missing, too slow, or failing."
      - alert: RookeryStreamReaderLags
        # Every replay starts with a lag.
        expr: max by (job, stream) (rookery_stream_reader_lag_max) > 10000
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "A reader of the stream {{ $labels.stream }} of {{ $labels.job }} is {{ $value }} messages behind, and misses those that retention removes first. Find it with `rookery stream show {{ $labels.stream }}`."

  - name: rookery-flows
    rules:
      - alert: RookeryFlowWaits
        # A paused flow, too: it may have been forgotten.
        expr: max by (job, flow) (rookery_flow_oldest_seconds) > 300
        labels:
          severity: warning
        annotations:
          summary: "The oldest undelivered message of flow {{ $labels.flow }} in {{ $labels.job }} is {{ $value | humanizeDuration }} old. See `rookery flow show {{ $labels.flow }}`: the target is unreachable or too slow, or the flow is paused."
      - alert: RookeryFlowLoses
        expr: sum by (job, flow) (rate(rookery_flow_dropped_total[5m])) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Flow {{ $labels.flow }} in {{ $labels.job }} is dropping {{ $value | humanize }} messages/s because its buffer is full. See `rookery flow show {{ $labels.flow }}`, and raise flows.buffer_bytes if disk space allows."

  - name: rookery-clients
    rules:
      - alert: RookeryReconnectStorm
        expr: sum by (job) (rate(rookery_connects_accepted_total[2m])) > 50 and sum by (job) (rate(rookery_connects_accepted_total[2m])) * 300 > sum by (job) (rookery_connections)
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Clients of {{ $labels.job }} are flapping, at {{ $value | humanize }} connects/s. Check the disconnect reasons (rookery_connections_ended_total, rookery_timeouts_total), and look for duplicate client IDs."
      - alert: RookeryAuthenticationFailures
        expr: sum by (job, instance) (rate(rookery_authentication_failures_total[5m])) > 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has {{ $value | humanize }} authentication failures/s. Its audit log lists the addresses and usernames: fix their credentials, or use `rookery ban add`."
      - alert: RookeryAuthenticationServiceFails
        expr: sum by (job, instance) (rate(rookery_auth_http_failures_total[5m])) / sum by (job, instance) (rate(rookery_auth_http_requests_total[5m])) > 0.1
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value | humanizePercentage }} of the auth.http requests from {{ $labels.instance }} fail, and those clients are refused. The node's log has the error."
      - alert: RookeryAuthenticationDatabaseFails
        expr: sum by (job, instance) (rate(rookery_auth_database_failures_total[5m])) / sum by (job, instance) (rate(rookery_auth_database_requests_total[5m])) > 0.1
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value | humanizePercentage }} of the auth.database lookups from {{ $labels.instance }} fail, and those clients are refused. The node's log has the error."
      - alert: RookeryTokenKeysNotRead
        expr: sum by (job, instance) (rate(rookery_auth_jwks_failures_total[5m])) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot load its JWT keys (auth.jwt). It rejects tokens signed with a new key, and will reject all tokens after a restart. The node's log has the error."
      - alert: RookeryConnectionsNearLimit
        expr: rookery_connections / rookery_connections_limit > 0.9
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is at {{ $value | humanizePercentage }} of its connection limit. Add a node, or raise limits.max_connections and the file descriptor limit."
      - alert: RookerySiteSilent
        expr: max by (job) (rookery_sites{state="silent"}) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} of the sites of {{ $labels.job }} went silent. See `rookery bridge ls`."
      - alert: RookerySiteConflict
        expr: max by (job) (rookery_site_conflicts) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Two live sites of {{ $labels.job }} use the same name. See `rookery bridge ls`."
      - alert: RookeryTenantNearQuota
        expr: max by (job, tenant, resource) (rookery_tenant_usage) / max by (job, tenant, resource) (rookery_tenant_quota > 0) > 0.9
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "The tenant {{ $labels.tenant }} of {{ $labels.job }} is at {{ $value | humanizePercentage }} of its quota for {{ $labels.resource }}. See `rookery tenants show {{ $labels.tenant }}`."

  - name: rookery-resources
    rules:
      - alert: RookeryOverloaded
        expr: rookery_overload_level >= 2
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} is overloaded (level {{ $value }}) and accepts no new clients. Its log names the cause; add nodes, or lower limits.accept_rate."
      - alert: RookeryDescriptorsNearLimit
        expr: process_open_fds / process_max_fds > 0.9 and on (job, instance) rookery_build_info
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is at {{ $value | humanizePercentage }} of its file descriptor limit. Raise the limit (ulimit -n, LimitNOFILE=) and restart the node."
      - alert: RookeryDiskLow
        # The first hours of a node do not predict the next day.
        expr: rookery_disk_short == 1 or (predict_linear(rookery_disk_free_bytes[6h], 24 * 3600) < 0 and rookery_disk_free_bytes offset 3h)
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: "The disk of {{ $labels.instance }} is full, or will be within a day. A node with a full disk rejects writes. Free up space, or expand the volume of node.data_dir."
      - alert: RookeryCertificateExpires
        expr: rookery_tls_certificate_expiry_timestamp_seconds - time() < 14 * 24 * 3600
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "The certificate of {{ $labels.listener }} on {{ $labels.instance }} expires in {{ $value | humanizeDuration }}. Renew it: the node reloads it automatically, without dropping connections."
      - alert: RookeryRenewalDue
        expr: rookery_expiring{kind!="certificate"} > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} uses a {{ $labels.kind }} that is due for renewal. Run `rookery tls status` to find it."
      - alert: RookeryCertificateRefused
        expr: rookery_tls_reload_successful == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The changed TLS files of {{ $labels.listener }} on {{ $labels.instance }} are unusable, and the previous ones last only until a restart. Run `rookery config reload` to see the error."
      - alert: RookeryClientCertificatesExpire
        expr: max by (job) (sum without (state) (rookery_tls_client_certificates{state!="valid"})) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $value }} client certificates are due for renewal or have expired. Run `rookery tls status` to list them."
      - alert: RookeryHandshakesFailing
        expr: increase(rookery_tls_handshake_failures_total{cause="expired"}[5m]) > 0 or increase(rookery_tls_handshake_failures_total[5m]) >= 30
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "TLS handshakes are failing on {{ $labels.instance }}, with the cause {{ $labels.cause }}. Find the clients with `rookery events --kind refusal`, or in the node's log."
      - alert: RookeryConfigRefused
        expr: rookery_config_last_reload_successful == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The last configuration reload on {{ $labels.instance }} failed, and the node would not restart with this configuration. Run `rookery config reload` to see the error."
