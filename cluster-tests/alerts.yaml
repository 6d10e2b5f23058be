# Tests of helm/files/alerts.yaml, for `promtool test rules`.
rule_files:
  - ../helm/files/alerts.yaml

evaluation_interval: 15s

tests:
  - name: one of three nodes is down and is no longer scraped
    interval: 15s
    input_series:
      - series: rookery_member_up{job="a", instance="n1", member="n3"}
        values: 1 1 1 1 0x20
      - series: rookery_member_up{job="a", instance="n2", member="n3"}
        values: 1 1 1 1 0x20
      - series: rookery_member_up{job="a", instance="n2", member="n1"}
        values: 1x24
    alert_rule_test:
      - eval_time: 2m45s
        alertname: RookeryNodeDown
        exp_alerts: []
      - eval_time: 4m
        alertname: RookeryNodeDown
        exp_alerts:
          - exp_labels: {job: a, member: n3, severity: critical}
            exp_annotations:
              summary: "n3 of a is down. Check its logs and restart it, or remove it with `rookery cluster forget n3`."

  - name: the nodes are restarted one after another, each down for a minute and a half
    interval: 15s
    input_series:
      - series: rookery_member_up{job="a", instance="n1", member="n3"}
        values: 0x5 1x20
      - series: rookery_member_up{job="a", instance="n3", member="n2"}
        values: 1x5 0x5 1x14
      - series: rookery_member_up{job="a", instance="n3", member="n1"}
        values: 1x11 0x5 1x8
      - series: rookery_lease_valid{job="a", instance="n1"}
        values: 1x11 _x5 0x3 1x4
      - series: process_start_time_seconds{job="a", instance="n1"}
        values: -1000x11 _x5 255x8
      - series: rookery_lease_valid{job="a", instance="n3"}
        values: _x5 0x3 1x15
      - series: rookery_epoch{job="a", instance="n1"}
        values: 7x11 _x5 8x8
      - series: rookery_term{job="a", instance="n1"}
        values: 3x5 4x5 5x14
    alert_rule_test:
      - {eval_time: 1m30s, alertname: RookeryNodeDown, exp_alerts: []}
      - {eval_time: 3m, alertname: RookeryNodeDown, exp_alerts: []}
      - {eval_time: 4m30s, alertname: RookeryNodeDown, exp_alerts: []}
      - {eval_time: 4m45s, alertname: RookeryNoLeader, exp_alerts: []}
      - {eval_time: 4m45s, alertname: RookeryNodeWithoutLease, exp_alerts: []}
      - {eval_time: 5m, alertname: RookeryNodeRestarts, exp_alerts: []}
      - {eval_time: 5m, alertname: RookeryElections, exp_alerts: []}

  - name: without a majority no node has a lease
    interval: 15s
    input_series:
      - series: rookery_lease_valid{job="a", instance="n1"}
        values: 1 1 0x20
      - series: process_start_time_seconds{job="a", instance="n1"}
        values: -1000x22
    alert_rule_test:
      - eval_time: 30s
        alertname: RookeryNoLeader
        exp_alerts: []
      - eval_time: 2m
        alertname: RookeryNoLeader
        exp_alerts:
          - exp_labels: {job: a, severity: critical}
            exp_annotations:
              summary: "a has no quorum: clients cannot connect, subscribe, or publish at QoS 1 or 2. Start a majority of the voters, and check connectivity between their cluster ports."
      - eval_time: 2m
        alertname: RookeryNodeWithoutLease
        exp_alerts:
          - exp_labels: {job: a, instance: n1, severity: critical}
            exp_annotations:
              summary: "n1 has lost contact with the quorum and acknowledges nothing. Check its load, and its connectivity to the other nodes' cluster ports."

  - name: all nodes of one cluster are gone while another cluster runs
    interval: 1m
    input_series:
      - series: rookery_build_info{job="a", instance="n1", version="1"}
        values: 1x10 stale
      - series: rookery_build_info{job="b", instance="n1", version="1"}
        values: 1x60
    alert_rule_test:
      - eval_time: 10m
        alertname: RookeryClusterGone
        exp_alerts: []
      - eval_time: 20m
        alertname: RookeryClusterGone
        exp_alerts:
          - exp_labels: {job: a, severity: critical}
            exp_annotations:
              summary: "No node of a can be scraped: all are down, or Prometheus cannot reach them. If you removed the cluster, this alert resolves within a day."

  - name: a node restarts again and again, and the leader keeps changing
    interval: 1m
    input_series:
      - series: rookery_epoch{job="a", instance="n1"}
        values: 7x5 8 9 10 10x20
      - series: rookery_term{job="a", instance="n1"}
        values: 3x5 4 6 7 8 10 11 11x20
      - series: rookery_term{job="a", instance="n2"}
        values: 0 3x30
    alert_rule_test:
      - eval_time: 12m
        alertname: RookeryNodeRestarts
        exp_alerts:
          - exp_labels: {job: a, instance: n1, severity: warning}
            exp_annotations:
              summary: "n1 started a new epoch 3 times in 15 minutes. Check its logs: it is restarting, or so slow that its peers declare it down."
      - eval_time: 12m
        alertname: RookeryElections
        exp_alerts:
          - exp_labels: {job: a, severity: warning}
            exp_annotations:
              summary: "a had 6 leader elections in 15 minutes, each of which stalls clients. Check CPU usage and the network between the nodes, or raise cluster.election_min_ms and cluster.election_max_ms."

  - name: one node applies the log late
    interval: 15s
    input_series:
      - series: rookery_applied_everywhere_duration_seconds_bucket{job="a", instance="n1", le="0.5"}
        values: 0x60
      - series: rookery_applied_everywhere_duration_seconds_bucket{job="a", instance="n1", le="1"}
        values: 0+15x60
      - series: rookery_applied_everywhere_duration_seconds_bucket{job="a", instance="n1", le="+Inf"}
        values: 0+15x60
    alert_rule_test:
      - eval_time: 10m
        alertname: RookeryAppliedLate
        exp_alerts:
          - exp_labels: {job: a, severity: warning}
            exp_annotations:
              summary: "In a, SUBACKs and PUBACKs of retained messages wait 995ms for the slowest node to apply the Raft log. Compare the nodes' apply lag, disk latency and round-trip times."

  - name: after a quiet time, all clients reconnect again and again
    interval: 15s
    input_series:
      - series: rookery_connects_accepted_total{job="a", instance="n1"}
        values: 0x40 0+3000x40
      - series: rookery_connections{job="a", instance="n1"}
        values: 10000x80
    alert_rule_test:
      - eval_time: 9m
        alertname: RookeryReconnectStorm
        exp_alerts: []
      - eval_time: 18m
        alertname: RookeryReconnectStorm
        exp_alerts:
          - exp_labels: {job: a, severity: warning}
            exp_annotations:
              summary: "Clients of a are flapping, at 200 connects/s. Check the disconnect reasons (rookery_connections_ended_total, rookery_timeouts_total), and look for duplicate client IDs."

  - name: messages are dropped for slow subscribers, while expired messages cause no alert
    interval: 15s
    input_series:
      - series: rookery_messages_dropped_total{job="a", instance="n1", reason="outbox_full"}
        values: 0+150x60
      - series: rookery_messages_dropped_total{job="a", instance="n1", reason="expired"}
        values: 0+150x60
    alert_rule_test:
      - eval_time: 14m
        alertname: RookeryMessagesDropped
        exp_alerts:
          - exp_labels: {job: a, instance: n1, reason: outbox_full, severity: warning}
            exp_annotations:
              summary: "n1 is dropping 10 messages/s for slow subscribers (outbox_full). Speed them up, spread the load with shared subscriptions, or raise limits.max_outbox_bytes and limits.max_queued_messages."

  - name: full queues of persistent sessions, for long in one cluster, for a moment in the other
    interval: 15s
    input_series:
      - series: rookery_session_messages_dropped_total{job="a", instance="n1"}
        values: 0+150x80
      - series: rookery_session_messages_dropped_total{job="a", instance="n2"}
        values: 0+150x80
      - series: rookery_session_messages_dropped_total{job="b", instance="n1"}
        values: 0x40 150x40
    alert_rule_test:
      - eval_time: 14m
        alertname: RookerySessionMessagesDropped
        exp_alerts:
          - exp_labels: {job: a, severity: warning}
            exp_annotations:
              summary: "a is dropping 10 acknowledged messages/s from full persistent session queues. Find them with `rookery clients ls`. Reconnect their clients, delete unused sessions, or raise limits.max_backlog_bytes or limits.max_session_queued_messages."

  - name: a short burst of denied publishes alerts, while clean starts do not
    interval: 15s
    input_series:
      - series: rookery_messages_discarded_total{job="a", instance="n1", reason="denied"}
        values: 0x20 3x60
      - series: rookery_messages_discarded_total{job="a", instance="n1", reason="clean_start"}
        values: 0+150x80
    alert_rule_test:
      - {eval_time: 4m, alertname: RookeryMessagesDiscarded, exp_alerts: []}
      - eval_time: 7m
        alertname: RookeryMessagesDiscarded
        exp_alerts:
          - exp_labels: {job: a, reason: denied, severity: warning}
            exp_annotations:
              summary: "a has dropped messages in the last 5 minutes (denied). The log lines `messages dropped` name a client and a topic; `rookery clients show` has the details."
      - {eval_time: 15m, alertname: RookeryMessagesDiscarded, exp_alerts: []}

  - name: the store of one node is nearly full and stays damaged, and another one is repaired
    interval: 15s
    input_series:
      - series: rookery_backlog_bytes{job="a", instance="n1"}
        values: 85x40
      - series: rookery_backlog_budget_bytes{job="a", instance="n1"}
        values: 100x40
      - series: rookery_backlog_bytes{job="a", instance="n2"}
        values: 85x40
      - series: rookery_backlog_budget_bytes{job="a", instance="n2"}
        values: 200x40
      - series: rookery_backlog_missing_messages{job="a", instance="n1"}
        values: 3x40
      - series: rookery_backlog_missing_messages{job="a", instance="n2"}
        values: 3x4 0x36
      - series: rookery_backlog_store_failing{job="a", instance="n1"}
        values: 1x40
    alert_rule_test:
      - eval_time: 6m
        alertname: RookeryBacklogBudget
        exp_alerts:
          - exp_labels: {job: a, instance: n1, severity: warning}
            exp_annotations:
              summary: "Backlogs use 85% of the disk budget of n1. At 100%, messages are dropped or publishes refused. Find the largest with `rookery clients ls`, `rookery stream ls` and `rookery queue ls`, and drain or trim them; or raise limits.max_backlog_bytes."
      - eval_time: 6m
        alertname: RookeryBacklogDamaged
        exp_alerts:
          - exp_labels: {job: a, instance: n1, severity: critical}
            exp_annotations:
              summary: "3 stored messages are damaged or missing on n1, and no peer has repaired them. Make sure that the other nodes are up, and check its disk. If no node has a copy, run `rookery cluster discard-unreadable`."
      - eval_time: 6m
        alertname: RookeryStoreFailing
        exp_alerts:
          - exp_labels: {job: a, instance: n1, severity: critical}
            exp_annotations:
              summary: "The message store of n1 has I/O errors. Its log names the error: check free space, file permissions and the disk. It recovers without a restart."

  - name: one cluster has lost its standby, one has lost a node of it, and one has none
    interval: 15s
    input_series:
      - series: rookery_archive_failover_ready{job="a", instance="n1"}
        values: 0x40
      - series: rookery_archive_standby_nodes{job="a", instance="n1"}
        values: 3 0x39
      - series: rookery_archive_standby_nodes_ready{job="a", instance="n1"}
        values: 0x40
      - series: rookery_archive_failover_ready{job="b", instance="n1"}
        values: 1x40
      - series: rookery_archive_standby_nodes{job="b", instance="n1"}
        values: 3x40
      - series: rookery_archive_standby_nodes_ready{job="b", instance="n1"}
        values: 2x40
      - series: rookery_archive_failover_ready{job="c", instance="n1"}
        values: 0x40
      - series: rookery_archive_standby_nodes{job="c", instance="n1"}
        values: 0x40
    alert_rule_test:
      - eval_time: 6m
        alertname: RookeryFailoverNotReady
        exp_alerts:
          - exp_labels: {job: a, instance: n1, severity: critical}
            exp_annotations:
              summary: "n1 reports that the standby could not take over. See `rookery archive readiness`."
      - eval_time: 6m
        alertname: RookeryFailoverDegraded
        exp_alerts:
          - exp_labels: {job: b, instance: n1, severity: warning}
            exp_annotations:
              summary: "n1 reports that a standby node could not be promoted. See `rookery archive readiness`."

  - name: the archive fails and has a gap
    interval: 15s
    input_series:
      - series: rookery_archive_failing{job="a", instance="n1"}
        values: 1x40
      - series: rookery_archive_gap{job="a", instance="n1"}
        values: 1x40
    alert_rule_test:
      - eval_time: 2m
        alertname: RookeryArchiveFailing
        exp_alerts:
          - exp_labels: {job: a, instance: n1, severity: critical}
            exp_annotations:
              summary: "Archiving or following fails on n1, so recent changes could not be restored. See `rookery archive status`."
      - eval_time: 2m
        alertname: RookeryArchiveGap
        exp_alerts:
          - exp_labels: {job: a, instance: n1, severity: warning}
            exp_annotations:
              summary: "n1 reports a gap in the archive. `rookery archive status` shows what can still be restored."

  - name: the authentication service does not answer one node and rarely fails another
    interval: 15s
    input_series:
      - series: rookery_auth_http_requests_total{job="a", instance="n1"}
        values: 0+100x80
      - series: rookery_auth_http_failures_total{job="a", instance="n1"}
        values: 0+50x80
      - series: rookery_auth_http_requests_total{job="a", instance="n2"}
        values: 0+100x80
      - series: rookery_auth_http_failures_total{job="a", instance="n2"}
        values: 0+1x80
      - series: rookery_auth_database_requests_total{job="a", instance="n1"}
        values: 0+100x80
      - series: rookery_auth_database_failures_total{job="a", instance="n1"}
        values: 0+50x80
      - series: rookery_auth_database_requests_total{job="a", instance="n2"}
        values: 0+100x80
      - series: rookery_auth_database_failures_total{job="a", instance="n2"}
        values: 0+1x80
      - series: rookery_auth_jwks_failures_total{job="a", instance="n1"}
        values: 0+1x80
      - series: rookery_auth_jwks_failures_total{job="a", instance="n2"}
        values: 0x40 1x40
    alert_rule_test:
      - eval_time: 16m
        alertname: RookeryAuthenticationServiceFails
        exp_alerts:
          - exp_labels: {job: a, instance: n1, severity: critical}
            exp_annotations:
              summary: "50% of the auth.http requests from n1 fail, and those clients are refused. The node's log has the error."
      - eval_time: 16m
        alertname: RookeryAuthenticationDatabaseFails
        exp_alerts:
          - exp_labels: {job: a, instance: n1, severity: critical}
            exp_annotations:
              summary: "50% of the auth.database lookups from n1 fail, and those clients are refused. The node's log has the error."
      - eval_time: 16m
        alertname: RookeryTokenKeysNotRead
        exp_alerts:
          - exp_labels: {job: a, instance: n1, severity: warning}
            exp_annotations:
              summary: "n1 cannot load its JWT keys (auth.jwt). It rejects tokens signed with a new key, and will reject all tokens after a restart. The node's log has the error."

  - name: one certificate expires in ten days, another in a year
    interval: 1m
    input_series:
      - series: rookery_tls_certificate_expiry_timestamp_seconds{job="a", instance="n1", listener="listeners.tls"}
        values: 864000x120
      - series: rookery_tls_certificate_expiry_timestamp_seconds{job="a", instance="n1", listener="listeners.wss"}
        values: 31536000x120
    alert_rule_test:
      - eval_time: 100m
        alertname: RookeryCertificateExpires
        exp_alerts:
          - exp_labels: {job: a, instance: n1, listener: listeners.tls, severity: warning}
            exp_annotations:
              summary: "The certificate of listeners.tls on n1 expires in 9d 22h 20m 0s. Renew it: the node reloads it automatically, without dropping connections."

  - name: two nodes report the same fleet, and one refuses an expired certificate and a few from unknown CAs
    interval: 1m
    input_series:
      - series: rookery_tls_client_certificates{job="a", instance="n1", state="valid"}
        values: 900x10
      - series: rookery_tls_client_certificates{job="a", instance="n1", state="due"}
        values: 598x10
      - series: rookery_tls_client_certificates{job="a", instance="n1", state="expired"}
        values: 2x10
      - series: rookery_tls_client_certificates{job="a", instance="n2", state="due"}
        values: 598x10
      - series: rookery_tls_handshake_failures_total{job="a", instance="n1", cause="expired"}
        values: 0 0 0 0 0 0 1 1 1 1
      - series: rookery_tls_handshake_failures_total{job="a", instance="n1", cause="untrusted"}
        values: 0+2x10
    alert_rule_test:
      - eval_time: 8m
        alertname: RookeryClientCertificatesExpire
        exp_alerts:
          - exp_labels: {job: a, severity: warning}
            exp_annotations:
              summary: "600 client certificates are due for renewal or have expired. Run `rookery tls status` to list them."
      - eval_time: 8m
        alertname: RookeryHandshakesFailing
        exp_alerts:
          - exp_labels: {job: a, instance: n1, cause: expired, severity: warning}
            exp_annotations:
              summary: "TLS handshakes are failing on n1, with the cause expired. Find the clients with `rookery events --kind refusal`, or in the node's log."

  - name: a disk that fills up within a day
    interval: 5m
    input_series:
      - series: rookery_disk_free_bytes{job="a", instance="n1"}
        values: 100000000000-1000000000x90
      - series: rookery_disk_short{job="a", instance="n1"}
        values: 0x90
      - series: rookery_disk_free_bytes{job="a", instance="n2"}
        values: 100000000000x90
      - series: rookery_disk_short{job="a", instance="n2"}
        values: 0x90
      # A new node that writes the first files of its log.
      - series: rookery_disk_free_bytes{job="a", instance="n3"}
        values: _x60 100000000000-1000000000x30
      - series: rookery_disk_short{job="a", instance="n3"}
        values: _x60 0x30
      # A disk that is full from the beginning.
      - series: rookery_disk_free_bytes{job="a", instance="n4"}
        values: _x60 0x30
      - series: rookery_disk_short{job="a", instance="n4"}
        values: _x60 1x30
    alert_rule_test:
      - eval_time: 6h
        alertname: RookeryDiskLow
        exp_alerts:
          - exp_labels: {job: a, instance: n1, severity: critical}
            exp_annotations:
              summary: "The disk of n1 is full, or will be within a day. A node with a full disk rejects writes. Free up space, or expand the volume of node.data_dir."
          - exp_labels: {job: a, instance: n4, severity: critical}
            exp_annotations:
              summary: "The disk of n4 is full, or will be within a day. A node with a full disk rejects writes. Free up space, or expand the volume of node.data_dir."

  - name: the target of a flow is down, and another one keeps up
    interval: 15s
    input_series:
      - series: rookery_flow_oldest_seconds{job="a", instance="n1", flow="hot"}
        values: 0+15x40
      - series: rookery_flow_oldest_seconds{job="a", instance="n1", flow="cold"}
        values: 0x40
      - series: rookery_flow_dropped_total{job="a", instance="n1", flow="hot"}
        values: 0x20 0+30x20
    alert_rule_test:
      - {eval_time: 5m, alertname: RookeryFlowWaits, exp_alerts: []}
      - {eval_time: 5m, alertname: RookeryFlowLoses, exp_alerts: []}
      - eval_time: 10m
        alertname: RookeryFlowWaits
        exp_alerts:
          - exp_labels: {job: a, flow: hot, severity: warning}
            exp_annotations:
              summary: "The oldest undelivered message of flow hot in a is 10m 0s old. See `rookery flow show hot`: the target is unreachable or too slow, or the flow is paused."

  - name: one work queue has lost its workers, another keeps up, and an operator purges a third
    interval: 1m
    input_series:
      - series: rookery_queue_dead_letters{job="a", instance="n1", queue="mail"}
        values: 0x4 2x10
      - series: rookery_queue_dead_letters{job="a", instance="n2", queue="mail"}
        values: 0x4 2x10
      - series: rookery_queue_dead_letters{job="a", instance="n1", queue="fine"}
        values: 0x15
      - series: rookery_queue_usage_ratio{job="a", instance="n1", queue="mail"}
        values: 0.5x4 0.9x10
      - series: rookery_queue_usage_ratio{job="a", instance="n1", queue="fine"}
        values: 0.7x15
      - series: rookery_queue_oldest_age_seconds{job="a", instance="n1", queue="mail"}
        values: 0+60x15
      - series: rookery_queue_oldest_age_seconds{job="a", instance="n1", queue="fine"}
        values: 20x15
      - series: rookery_messages_discarded_total{job="a", instance="n1", reason="purged"}
        values: 0x7 500x7
    alert_rule_test:
      - {eval_time: 4m, alertname: RookeryDeadLetters, exp_alerts: []}
      - {eval_time: 4m, alertname: RookeryWorkQueueNearlyFull, exp_alerts: []}
      - {eval_time: 4m, alertname: RookeryWorkQueueStalled, exp_alerts: []}
      - {eval_time: 10m, alertname: RookeryMessagesDiscarded, exp_alerts: []}
      - eval_time: 10m
        alertname: RookeryDeadLetters
        exp_alerts:
          - exp_labels: {job: a, queue: mail, severity: warning}
            exp_annotations:
              summary: "The work queue mail of a has dead letters: 2. Inspect them with `rookery queue dead ls mail`, then redrive or purge them."
      - eval_time: 10m
        alertname: RookeryWorkQueueNearlyFull
        exp_alerts:
          - exp_labels: {job: a, queue: mail, severity: warning}
            exp_annotations:
              summary: "The work queue mail of a is 90% full. At 100%, publishes are refused. Add workers, purge dead letters, or raise its limits."
      - eval_time: 10m
        alertname: RookeryWorkQueueStalled
        exp_alerts:
          - exp_labels: {job: a, queue: mail, severity: warning}
            exp_annotations:
              summary: "The oldest job in the work queue mail of a is 10m 0s old. See `rookery queue show mail`: workers are missing, too slow, or failing."

  - name: one reader stays behind, and another finishes its replay
    interval: 1m
    input_series:
      - series: rookery_stream_reader_lag_max{job="a", instance="n1", stream="chat"}
        values: 0x20
      - series: rookery_stream_reader_lag_max{job="a", instance="n2", stream="chat"}
        values: 50000x20
      - series: rookery_stream_reader_lag_max{job="a", instance="n1", stream="audit"}
        values: 900000-100000x9 0x10
    alert_rule_test:
      - {eval_time: 5m, alertname: RookeryStreamReaderLags, exp_alerts: []}
      - eval_time: 16m
        alertname: RookeryStreamReaderLags
        exp_alerts:
          - exp_labels: {job: a, stream: chat, severity: warning}
            exp_annotations:
              summary: "A reader of the stream chat of a is 50000 messages behind, and misses those that retention removes first. Find it with `rookery stream show chat`."

  - name: a tenant is near one quota, and has a quota of 0
    interval: 1m
    input_series:
      - series: rookery_tenant_usage{job="a", instance="n1", tenant="acme", resource="sessions"}
        values: 95x20
      - series: rookery_tenant_quota{job="a", instance="n1", tenant="acme", resource="sessions"}
        values: 100x20
      - series: rookery_tenant_usage{job="a", instance="n1", tenant="acme", resource="connections"}
        values: 1x20
      - series: rookery_tenant_quota{job="a", instance="n1", tenant="acme", resource="connections"}
        values: 0x20
    alert_rule_test:
      - {eval_time: 5m, alertname: RookeryTenantNearQuota, exp_alerts: []}
      - eval_time: 16m
        alertname: RookeryTenantNearQuota
        exp_alerts:
          - exp_labels: {job: a, tenant: acme, resource: sessions, severity: warning}
            exp_annotations:
              summary: "The tenant acme of a is at 95% of its quota for sessions. See `rookery tenants show acme`."

  - name: sites are silent, and two share a name
    interval: 1m
    input_series:
      - series: rookery_sites{job="a", instance="n1", state="silent"}
        values: 200x5
      - series: rookery_site_conflicts{job="a", instance="n1"}
        values: 1x5
    alert_rule_test:
      - eval_time: 3m
        alertname: RookerySiteSilent
        exp_alerts:
          - exp_labels: {job: a, severity: warning}
            exp_annotations:
              summary: "200 of the sites of a went silent. See `rookery bridge ls`."
      - eval_time: 3m
        alertname: RookerySiteConflict
        exp_alerts:
          - exp_labels: {job: a, severity: warning}
            exp_annotations:
              summary: "Two live sites of a use the same name. See `rookery bridge ls`."
