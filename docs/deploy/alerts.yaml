# Prometheus alert rules: list this file under `rule_files`. Each cluster is expected to be one scrape job.
# The limits for errors and latency are starting points. `clusterluck doctor` explains most of these alerts.
groups:
  - name: clusterluck-cluster
    rules:
      # The targets that have answered as a node. The rule renews its own result, so it outlasts an outage of any length.
      - record: instance:clusterluck:known
        expr: |
          group by (job, instance) (up)
            and on (job, instance) (clusterluck_uptime_seconds or last_over_time(instance:clusterluck:known[1d]))
      - alert: ClusterluckNodeDown
        expr: up == 0 and on (job, instance) instance:clusterluck:known
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} does not answer"
      # A store on a full disk reopens and fails again, so these two also count a node that recovers for moments.
      - alert: ClusterluckNodeNotReady
        expr: min_over_time(clusterluck_ready[1m]) == 0
        for: 3m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} is not ready: `clusterluck ping --ready` says why"
      # Paused runs have an alert of their own, which fires once for all nodes.
      - alert: ClusterluckFault
        expr: max by (job, instance, code, subject) (max_over_time(clusterluck_findings{severity!="warning", code!="workflow-paused"}[1m])) > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.subject }} on {{ $labels.instance }} has the fault {{ $labels.code }}"
      - alert: ClusterluckWarning
        expr: clusterluck_findings{severity="warning"} > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.subject }} on {{ $labels.instance }} has the warning {{ $labels.code }}"
      - alert: ClusterluckLinkDown
        expr: clusterluck_link_up == 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has no session with {{ $labels.peer }}"
      - alert: ClusterluckMembershipDiffers
        expr: max by (job) (clusterluck_ring_members) != min by (job) (clusterluck_ring_members)
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The nodes of {{ $labels.job }} disagree on the number of members"
      - alert: ClusterluckMembershipConflict
        expr: clusterluck_ring_conflicts > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has unresolved concurrent changes of a member"
      - alert: ClusterluckMessagesDropped
        expr: increase(clusterluck_link_messages_dropped_total[5m]) > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} keeps dropping messages to {{ $labels.peer }}"
      - alert: ClusterluckNodeRestarting
        expr: resets(clusterluck_uptime_seconds[30m]) > 2
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has restarted more than twice in 30 minutes"
  - name: clusterluck-calls
    rules:
      - alert: ClusterluckCallsFailing
        expr: |
          sum by (job, layer, server) (rate(clusterluck_call_errors_total{error!="cancelled"}[5m]))
            / sum by (job, layer, server) (rate(clusterluck_call_duration_seconds_count[5m])) > 0.05
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Over 5 % of the calls to {{ $labels.server }} fail"
      - alert: ClusterluckCallsSlow
        expr: histogram_quantile(0.99, sum by (job, layer, server, le) (rate(clusterluck_call_duration_seconds_bucket[5m]))) > 1
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Over 1 % of the calls to {{ $labels.server }} take more than a second"
      - alert: ClusterluckCallsStuck
        expr: min_over_time(clusterluck_calls_pending[5m]) > 0 and rate(clusterluck_call_duration_seconds_count[5m]) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.server }} on {{ $labels.instance }} has answered no {{ $labels.message }} for five minutes"
      - alert: ClusterluckCallsUndelivered
        expr: rate(clusterluck_outgoing_call_errors_total{error=~"not_connected|link_down|no_proc"}[5m]) > 0.1
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Calls of {{ $labels.instance }} keep failing with {{ $labels.error }}"
      - alert: ClusterluckMailboxFull
        expr: clusterluck_server_mailbox_messages / clusterluck_server_mailbox_capacity > 0.9
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The mailbox of {{ $labels.server }} on {{ $labels.instance }} is nearly full"
  - name: clusterluck-data
    rules:
      - alert: ClusterluckOperationsFailing
        expr: |
          sum by (job, layer, name) (rate(clusterluck_operation_errors_total{error!~"conflict|rolled_back"}[5m]))
            / sum by (job, layer, name) (rate(clusterluck_operation_duration_seconds_count[5m])) > 0.05
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Over 5 % of the operations of {{ $labels.layer }} {{ $labels.name }} fail"
      # A paused workflow run fails a turn on purpose, at most ten times in five minutes.
      - alert: ClusterluckTurnsRolledBack
        expr: |
          rate(clusterluck_durable_turns_failed_total[5m]) / rate(clusterluck_durable_turns_total[5m]) > 0.05
            unless on (job, instance) rate(clusterluck_durable_turns_failed_total[5m])
              <= on (job, instance) sum by (job, instance) (clusterluck_workflow_runs_paused) / 30
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Over 5 % of the durable turns on {{ $labels.instance }} are rolled back"
      - alert: ClusterluckDurableItemsFailing
        expr: clusterluck_durable_failing > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Reminders or messages keep failing on {{ $labels.instance }}"
      - alert: ClusterluckShardsUnavailable
        expr: clusterluck_durable_shards_unavailable > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} sees {{ $value }} durable shards that accept no calls"
      - alert: ClusterluckDurableReplicaLags
        expr: clusterluck_durable_lag_entries > 10000
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "A durable replica is {{ $value }} entries behind {{ $labels.instance }}"
      # Each node reports the shards that it leads.
      - alert: ClusterluckConsumerLags
        expr: sum by (job, stream, consumer) (clusterluck_durable_consumer_lag_events) > 10000
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "The consumer {{ $labels.consumer }} is {{ $value }} events behind the stream {{ $labels.stream }}"
      # The loss of all disks would now lose minutes of writes, in place of seconds.
      - alert: ClusterluckArchiveLags
        expr: clusterluck_durable_archive_lag_seconds > 60
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The archive is {{ $value }} s behind the shards of {{ $labels.instance }}"
      # A rebuild can end before ClusterluckFault fires, and even before the first scrape.
      - alert: ClusterluckReplicasRebuilt
        expr: clusterluck_durable_rebuilds_total > 0 unless clusterluck_durable_rebuilds_total == clusterluck_durable_rebuilds_total offset 1h
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has set damaged files aside: check its disk"
      - alert: ClusterluckScrubStopped
        expr: changes(clusterluck_durable_scrubbed_bytes_total[30m]) == 0 and clusterluck_durable_up == 1
        for: 30m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has stopped verifying its files"
      - alert: ClusterluckLocksHaveNoLeader
        expr: max by (job) (clusterluck_lock_leader) == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The lock voters of {{ $labels.job }} have no leader"
      - alert: ClusterluckTableBehind
        expr: clusterluck_table_behind > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Table {{ $labels.table }} on {{ $labels.instance }} has not caught up"
      - alert: ClusterluckDiskSlow
        expr: histogram_quantile(0.99, rate(clusterluck_fsync_duration_seconds_bucket[5m])) > 0.25
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Over 1 % of the syncs on {{ $labels.instance }} take more than 250 ms"
      - alert: ClusterluckSyncFailed
        expr: increase(clusterluck_fsync_errors_total[5m]) > 0
        labels: { severity: critical }
        annotations:
          summary: "A sync has failed on {{ $labels.instance }}"
      - alert: ClusterluckMembershipNotStored
        expr: increase(clusterluck_gossip_stores_failed_total[5m]) > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot write its membership to disk"
  - name: clusterluck-workflows
    rules:
      - alert: ClusterluckWorkflowPaused
        expr: sum by (job, kind) (clusterluck_workflow_runs_paused) > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Runs of {{ $labels.kind }} are paused: `clusterluck workflow list {{ $labels.kind }}` says why"
      - alert: ClusterluckWorkflowStepsFailing
        expr: |
          sum by (job, kind) (rate(clusterluck_workflow_step_errors_total{error!="cancelled"}[15m]))
            / sum by (job, kind) (rate(clusterluck_workflow_step_duration_seconds_count[15m])) > 0.25
        for: 20m
        labels: { severity: warning }
        annotations:
          summary: "Over 25 % of the attempts of steps of {{ $labels.kind }} fail"
      - alert: ClusterluckWorkflowRunsFailing
        expr: |
          sum by (job, kind) (rate(clusterluck_workflow_runs_total{outcome="failed"}[5m]))
            / sum by (job, kind) (rate(clusterluck_workflow_runs_total[5m])) > 0.05
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "Over 5 % of the runs of {{ $labels.kind }} fail"
      # Each node reports the tasks of the whole cluster, so these rules take the maximum.
      - alert: ClusterluckTasksWithoutWorker
        expr: |
          max by (job, task) (clusterluck_task_waiting) > 0
            and max by (job, task) (clusterluck_task_slots) == 0
            and max by (job, task) (clusterluck_task_paused) == 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "Tasks of {{ $labels.task }} wait, and no worker takes them"
      - alert: ClusterluckTaskOverdue
        expr: max by (job, task) (clusterluck_task_overdue) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "An attempt does not stop: `clusterluck workflow tasks {{ $labels.task }}` names its worker"
