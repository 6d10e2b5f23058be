# Alerts for Prometheus: a plain rule file. Each says what to do; docs/how-to/monitoring.md says more.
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
          summary: "{{ $labels.member }} of {{ $labels.job }} is down. See its log and start it again, or remove it with `rookery cluster forget {{ $labels.member }}`."
      - alert: RookeryNoLeader
        # Any lease comes from a leader that a majority follows. Who leads may change between two scrapes.
        expr: max by (job) (rookery_lease_valid) == 0
        for: 15s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} has no leader that a majority follows: nobody can connect, subscribe or publish at QoS 1 and 2. Start nodes until a majority is up, and check that they reach each other's cluster port."
      - alert: RookeryNodeWithoutLease
        # A node that has just started has none yet.
        expr: rookery_lease_valid == 0 and on (job, instance) time() - process_start_time_seconds > 300
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} is cut off from the majority and acknowledges nothing. Check its network to the other nodes' cluster ports, and its load."
      - alert: RookeryPeerDown
        expr: rookery_peer_up == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} does not reach {{ $labels.peer }}. If that node is up, check the network and firewalls between the two; meanwhile messages at QoS 1 and 2 go through the log."
      - alert: RookeryNodeLags
        expr: rookery_committed_index - rookery_applied_index > 10000
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} still has to apply {{ $value }} log entries: it is catching up after a start, or is too slow. Check its CPU and disk. Far behind the others it acknowledges nothing."
      - alert: RookeryAppliedLate
        expr: histogram_quantile(0.99, sum by (job, le) (rate(rookery_applied_everywhere_duration_seconds_bucket[5m]))) > 0.5
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "SUBACKs of {{ $labels.job }}, and PUBACKs of retained messages, wait {{ $value | humanizeDuration }} for the slowest node to apply the log. It stands out on the dashboard by its lag, its writes to disk or its round trips."
      - alert: RookeryNodeRestarts
        expr: changes(rookery_epoch[15m]) > 2
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has begun a new epoch {{ $value }} times within 15 minutes. Its log says why: its process ends, or it is so slow that the others declare it down."
      - alert: RookeryElections
        expr: max by (job) (changes(rookery_term[15m])) > 5
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} has elected a leader {{ $value }} times within 15 minutes, and its clients wait each time. Look at the CPU of the nodes and the network between them, or raise cluster.election_min_ms and cluster.election_max_ms."
      - alert: RookeryDiskSlow
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(rookery_log_write_duration_seconds_bucket[5m]))) > 0.25
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Writes of {{ $labels.instance }} to its disk take {{ $value | humanizeDuration }}. Give the data directory a faster disk, or one of its own."

      - alert: RookeryClusterGone
        # Fires even if another cluster can be scraped.
        expr: group by (job) (last_over_time(rookery_build_info[1d])) unless group by (job) (rookery_build_info)
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "No node of {{ $labels.job }} can be scraped any more. Either all are down: see their logs and start them. Or Prometheus does not reach them. If you have removed the cluster, this ends within a day."
      - alert: RookeryNotSeen
        expr: absent(rookery_build_info)
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: No node of Rookery can be scraped. Either none runs, or Prometheus does not find the nodes; try `curl http://NODE:18083/metrics` from where it runs, or `curl -k https://…` if the API speaks TLS.

  - name: rookery-messages
    rules:
      - alert: RookeryMessagesDropped
        expr: sum by (job, instance, reason) (rate(rookery_messages_dropped_total{reason=~"outbox_full|queue_full"}[5m])) > 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} drops {{ $value | humanize }} messages a second for slow subscribers ({{ $labels.reason }}). Make them faster, divide their work by shared subscriptions, or raise limits.max_outbox_bytes and limits.max_queued_messages."
      - alert: RookerySessionMessagesDropped
        expr: max by (job) (rate(rookery_session_messages_dropped_total[5m])) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Full queues of persistent sessions of {{ $labels.job }} lose {{ $value | humanize }} acknowledged messages a second. Find them with `rookery clients ls`; let their clients connect, end sessions that nobody needs, or raise limits.max_backlog_bytes or limits.max_session_queued_messages."
      - alert: RookeryMessagesDiscarded
        # RookeryMessagesDropped covers slow_subscriber. The remaining reasons are expected, such as expiry and purged.
        expr: sum by (job, reason) (rate(rookery_messages_discarded_total{reason=~"queue_full|denied|too_large|no_member|overloaded"}[5m])) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} has dropped messages in the last 5 minutes ({{ $labels.reason }}). The log lines `messages dropped` name a client and a topic; `rookery clients show` has the details."
      - alert: RookeryBacklogBudget
        expr: rookery_backlog_bytes / (rookery_backlog_budget_bytes > 0) >= 0.8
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
          summary: "{{ $value }} stored messages are damaged or missing on {{ $labels.instance }}, and no peer has repaired them. Make sure that the other nodes are up, and check its disk."
      - alert: RookeryForwardsRefused
        expr: sum by (job, instance) (rate(rookery_forwards_refused_total[5m])) > 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has no room for messages to another node. Look at the network between the nodes, and at the load of the one that is slow (rookery_event_loop_lag_seconds)."
      - alert: RookeryQueuesGrow
        expr: max by (job) (rookery_queued_messages) > 10000 and max by (job) (deriv(rookery_queued_messages[30m])) > 1
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} queues ever more messages for clients that are away or slow. Find them with `rookery clients ls`; let sessions that nobody needs expire, or end them with `rookery clients kick`."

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
          summary: "Messages have waited {{ $value | humanizeDuration }} for the target of the flow {{ $labels.flow }} of {{ $labels.job }}. `rookery flow show {{ $labels.flow }}` says why: the target cannot be reached, is too slow, or the flow is paused."
      - alert: RookeryFlowLoses
        expr: sum by (job, flow) (rate(rookery_flow_dropped_total[5m])) > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "The flow {{ $labels.flow }} of {{ $labels.job }} drops {{ $value | humanize }} messages a second, because too many wait. See `rookery flow show {{ $labels.flow }}`; raise flows.buffer_bytes if the disk has room."

  - name: rookery-clients
    rules:
      - alert: RookeryReconnectStorm
        expr: sum by (job) (rate(rookery_connects_accepted_total[2m])) > 50 and sum by (job) (rate(rookery_connects_accepted_total[2m])) * 300 > sum by (job) (rookery_connections)
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "Clients of {{ $labels.job }} reconnect all the time, {{ $value | humanize }} times a second. See why connections end (rookery_connections_ended_total, rookery_timeouts_total); two clients with the same client id disconnect each other."
      - alert: RookeryAuthenticationFailures
        expr: sum by (job, instance) (rate(rookery_authentication_failures_total[5m])) > 1
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} refuses {{ $value | humanize }} clients a second that fail to authenticate. The audit lines of its log name addresses and users: correct the devices, or `rookery ban add`."
      - alert: RookeryAuthenticationServiceFails
        expr: sum by (job, instance) (rate(rookery_auth_http_failures_total[5m])) / sum by (job, instance) (rate(rookery_auth_http_requests_total[5m])) > 0.1
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "The service of auth.http fails {{ $value | humanizePercentage }} of the requests from {{ $labels.instance }}, and these clients are refused. The node's log says what is wrong with the responses."
      - alert: RookeryAuthenticationDatabaseFails
        expr: sum by (job, instance) (rate(rookery_auth_database_failures_total[5m])) / sum by (job, instance) (rate(rookery_auth_database_requests_total[5m])) > 0.1
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value | humanizePercentage }} of the lookups of {{ $labels.instance }} in auth.database fail, and these clients are refused. The node's log has the error."
      - alert: RookeryTokenKeysNotRead
        expr: sum by (job, instance) (rate(rookery_auth_jwks_failures_total[5m])) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot read the keys for tokens (auth.jwt). It refuses clients whose tokens are signed with a new key, and after a restart all clients with tokens. Its log says why."
      - alert: RookeryConnectionsNearLimit
        expr: rookery_connections / rookery_connections_limit > 0.9
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its limit of connections. Add a node, or raise limits.max_connections and the limit of open files."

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
          summary: "{{ $labels.instance }} has {{ $value | humanizePercentage }} of its descriptors open. Raise the limit of open files (ulimit -n, LimitNOFILE=) and start it again."
      - alert: RookeryDiskLow
        # The first hours of a node do not predict the next day.
        expr: rookery_disk_short == 1 or (predict_linear(rookery_disk_free_bytes[6h], 24 * 3600) < 0 and rookery_disk_free_bytes offset 3h)
        for: 10m
        labels:
          severity: critical
        annotations:
          summary: "The disk of {{ $labels.instance }} is full, or will be within a day; then it refuses writes. Make room, or enlarge the volume of node.data_dir."
      - alert: RookeryCertificateExpires
        expr: rookery_tls_certificate_expiry_timestamp_seconds - time() < 14 * 24 * 3600
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "The certificate of {{ $labels.listener }} on {{ $labels.instance }} expires in {{ $value | humanizeDuration }}. Replace it: the node loads the new one by itself, and connections stay."
      - alert: RookeryConfigRefused
        expr: rookery_config_last_reload_successful == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The configuration of {{ $labels.instance }} was wrong when it was last reloaded, and the node would not start with it. See what is wrong with `rookery config reload`."
