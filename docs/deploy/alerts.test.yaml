# Run with `promtool test rules alerts.test.yaml`.
rule_files: [alerts.yaml]
tests:
  - name: a node stays down for days, until it answers or is no target any more, and other targets never fire
    interval: 1m
    input_series:
      - { series: 'up{job="shop",instance="down"}', values: 1x4 0x3000 }
      - { series: 'clusterluck_uptime_seconds{job="shop",instance="down"}', values: 0+60x4 stale }
      - { series: 'up{job="shop",instance="back"}', values: 1x4 0x100 1x2900 }
      - { series: 'clusterluck_uptime_seconds{job="shop",instance="back"}', values: 0+60x4 stale _x100 0+60x2900 }
      - { series: 'up{job="shop",instance="removed"}', values: 1x4 0x100 stale }
      - { series: 'clusterluck_uptime_seconds{job="shop",instance="removed"}', values: 0+60x4 stale }
      - { series: 'up{job="postgres",instance="other"}', values: 1x4 0x3000 }
    alert_rule_test:
      - alertname: ClusterluckNodeDown
        eval_time: 48h
        exp_alerts:
          - exp_labels: { job: shop, instance: down, severity: critical }
            exp_annotations: { summary: down does not answer }
  - name: a node that stays unready fires, also if it is ready for moments, and a restart does not
    interval: 15s
    input_series:
      - { series: 'clusterluck_ready{instance="failed"}', values: 0x16 }
      - { series: 'clusterluck_ready{instance="flapping"}', values: 0 1 1 0 1 1 0 1 1 0 1 1 0 1 1 0 1 }
      - { series: 'clusterluck_ready{instance="restarted"}', values: 1 1 1 1 0x4 1x8 }
    alert_rule_test:
      - alertname: ClusterluckNodeNotReady
        eval_time: 4m
        exp_alerts:
          - exp_labels: { instance: failed, severity: critical }
            exp_annotations: { summary: "failed is not ready: `clusterluck ping --ready` says why" }
          - exp_labels: { instance: flapping, severity: critical }
            exp_annotations: { summary: "flapping is not ready: `clusterluck ping --ready` says why" }
  - name: every finding fires
    interval: 15s
    input_series:
      - { series: 'clusterluck_findings{instance="a",code="disk-full",severity="fault",subject="the data directory"}', values: 1x64 }
      - { series: 'clusterluck_findings{instance="a",code="unused-file",severity="warning",subject="the lock service"}', values: 1x64 }
    alert_rule_test:
      - alertname: ClusterluckFault
        eval_time: 6m
        exp_alerts:
          - exp_labels: { instance: a, code: disk-full, subject: the data directory, severity: critical }
            exp_annotations: { summary: the data directory on a has the fault disk-full }
      - alertname: ClusterluckWarning
        eval_time: 16m
        exp_alerts:
          - exp_labels: { instance: a, code: unused-file, subject: the lock service, severity: warning }
            exp_annotations: { summary: the lock service on a has the warning unused-file }
  - name: a recent rebuild and a scrub that has stopped fire
    interval: 1m
    input_series:
      - { series: 'clusterluck_durable_rebuilds_total{instance="a"}', values: 0x60 1x30 }
      - { series: 'clusterluck_durable_rebuilds_total{instance="b"}', values: 1x90 }
      - { series: 'clusterluck_durable_scrubbed_bytes_total{instance="a"}', values: 0+9x90 }
      - { series: 'clusterluck_durable_scrubbed_bytes_total{instance="b"}', values: 9x90 }
      - { series: 'clusterluck_durable_up{instance="a"}', values: 1x90 }
      - { series: 'clusterluck_durable_up{instance="b"}', values: 1x90 }
    alert_rule_test:
      - alertname: ClusterluckReplicasRebuilt
        eval_time: 80m
        exp_alerts:
          - exp_labels: { instance: a, severity: warning }
            exp_annotations: { summary: "a has set damaged files aside: check its disk" }
      - alertname: ClusterluckScrubStopped
        eval_time: 80m
        exp_alerts:
          - exp_labels: { instance: b, severity: warning }
            exp_annotations: { summary: b has stopped verifying its files }
  - name: a consumer's lag is summed over the nodes, and a burst does not fire
    interval: 1m
    input_series:
      - { series: 'clusterluck_durable_consumer_lag_events{instance="a",stream="orders",consumer="export"}', values: 6000x5 12000x6 }
      - { series: 'clusterluck_durable_consumer_lag_events{instance="b",stream="orders",consumer="export"}', values: 6000x5 0x6 }
      - { series: 'clusterluck_durable_consumer_lag_events{instance="a",stream="orders",consumer="mail"}', values: 0x5 50000x6 }
    alert_rule_test:
      - alertname: ClusterluckConsumerLags
        eval_time: 11m
        exp_alerts:
          - exp_labels: { stream: orders, consumer: export, severity: warning }
            exp_annotations: { summary: The consumer export is 12000 events behind the stream orders }
  - name: paused runs fire one alert, and further failing turns still fire theirs
    interval: 1m
    input_series:
      - { series: 'clusterluck_workflow_runs_paused{instance="a",kind="orders"}', values: 2x20 }
      - { series: 'clusterluck_workflow_runs_paused{instance="b",kind="orders"}', values: 1x20 }
      - { series: 'clusterluck_workflow_runs_paused{instance="b",kind="mail"}', values: 0x20 }
      - { series: 'clusterluck_findings{instance="a",code="workflow-paused",severity="fault",subject="the workflow `orders`"}', values: 1x20 }
      - { series: 'clusterluck_durable_turns_failed_total{instance="a"}', values: 0+1x20 }
      - { series: 'clusterluck_durable_turns_total{instance="a"}', values: 0+1x20 }
      - { series: 'clusterluck_durable_turns_failed_total{instance="b"}', values: 0+9x20 }
      - { series: 'clusterluck_durable_turns_total{instance="b"}', values: 0+9x20 }
    alert_rule_test:
      - alertname: ClusterluckWorkflowPaused
        eval_time: 15m
        exp_alerts:
          - exp_labels: { kind: orders, severity: critical }
            exp_annotations: { summary: "Runs of orders are paused: `clusterluck workflow list orders` says why" }
      - { alertname: ClusterluckFault, eval_time: 15m, exp_alerts: [] }
      - alertname: ClusterluckTurnsRolledBack
        eval_time: 15m
        exp_alerts:
          - exp_labels: { instance: b, severity: warning }
            exp_annotations: { summary: Over 5 % of the durable turns on b are rolled back }
  - name: failing steps and runs fire, and cancelled ones do not
    interval: 1m
    input_series:
      - { series: 'clusterluck_workflow_step_errors_total{kind="orders",error="timeout"}', values: 0+3x30 }
      - { series: 'clusterluck_workflow_step_duration_seconds_count{kind="orders"}', values: 0+10x30 }
      - { series: 'clusterluck_workflow_step_errors_total{kind="mail",error="failed"}', values: 0+2x30 }
      - { series: 'clusterluck_workflow_step_errors_total{kind="mail",error="cancelled"}', values: 0+5x30 }
      - { series: 'clusterluck_workflow_step_duration_seconds_count{kind="mail"}', values: 0+10x30 }
      - { series: 'clusterluck_workflow_runs_total{kind="orders",outcome="failed"}', values: 0+1x30 }
      - { series: 'clusterluck_workflow_runs_total{kind="orders",outcome="completed"}', values: 0+9x30 }
      - { series: 'clusterluck_workflow_runs_total{kind="mail",outcome="cancelled"}', values: 0+9x30 }
    alert_rule_test:
      - alertname: ClusterluckWorkflowStepsFailing
        eval_time: 25m
        exp_alerts:
          - exp_labels: { kind: orders, severity: warning }
            exp_annotations: { summary: Over 25 % of the attempts of steps of orders fail }
      - alertname: ClusterluckWorkflowRunsFailing
        eval_time: 25m
        exp_alerts:
          - exp_labels: { kind: orders, severity: warning }
            exp_annotations: { summary: Over 5 % of the runs of orders fail }
  - name: tasks without a worker and overdue ones fire, and a pause, an idle kind and a deploy do not
    interval: 1m
    input_series:
      - { series: 'clusterluck_task_waiting{task="encode"}', values: 3x10 }
      - { series: 'clusterluck_task_slots{task="encode"}', values: 0x10 }
      - { series: 'clusterluck_task_paused{task="encode"}', values: 0x10 }
      - { series: 'clusterluck_task_waiting{task="paused"}', values: 3x10 }
      - { series: 'clusterluck_task_slots{task="paused"}', values: 0x10 }
      - { series: 'clusterluck_task_paused{task="paused"}', values: 1x10 }
      - { series: 'clusterluck_task_waiting{task="idle"}', values: 0x10 }
      - { series: 'clusterluck_task_slots{task="idle"}', values: 0x10 }
      - { series: 'clusterluck_task_paused{task="idle"}', values: 0x10 }
      - { series: 'clusterluck_task_waiting{task="deployed"}', values: 3x10 }
      - { series: 'clusterluck_task_slots{task="deployed"}', values: 4x7 0 0 0 }
      - { series: 'clusterluck_task_paused{task="deployed"}', values: 0x10 }
      - { series: 'clusterluck_task_overdue{instance="a",task="scan"}', values: 1x10 }
      - { series: 'clusterluck_task_overdue{instance="b",task="scan"}', values: 1x10 }
      - { series: 'clusterluck_task_overdue{instance="a",task="idle"}', values: 0x10 }
    alert_rule_test:
      - alertname: ClusterluckTasksWithoutWorker
        eval_time: 10m
        exp_alerts:
          - exp_labels: { task: encode, severity: critical }
            exp_annotations: { summary: "Tasks of encode wait, and no worker takes them" }
      - alertname: ClusterluckTaskOverdue
        eval_time: 10m
        exp_alerts:
          - exp_labels: { task: scan, severity: warning }
            exp_annotations: { summary: "An attempt does not stop: `clusterluck workflow tasks scan` names its worker" }
  - name: an archive that stays behind fires, and one that catches up does not
    interval: 1m
    input_series:
      - { series: 'clusterluck_durable_archive_lag_seconds{instance="away"}', values: 0+60x10 }
      - { series: 'clusterluck_durable_archive_lag_seconds{instance="slow"}', values: 4 4 4 4 4 4 64 124 184 4 4 }
    alert_rule_test:
      - alertname: ClusterluckArchiveLags
        eval_time: 10m
        exp_alerts:
          - exp_labels: { instance: away, severity: warning }
            exp_annotations: { summary: The archive is 600 s behind the shards of away }
  - name: links, membership and restarts fire on the node that has the trouble
    interval: 1m
    input_series:
      - { series: 'clusterluck_link_up{instance="a",peer="b"}', values: 0x20 }
      - { series: 'clusterluck_link_up{instance="a",peer="c"}', values: 1x20 }
      - { series: 'clusterluck_ring_members{job="split",instance="a"}', values: 2x20 }
      - { series: 'clusterluck_ring_members{job="split",instance="b"}', values: 3x20 }
      - { series: 'clusterluck_ring_members{job="whole",instance="c"}', values: 3x20 }
      - { series: 'clusterluck_ring_members{job="whole",instance="d"}', values: 3x20 }
      - { series: 'clusterluck_ring_conflicts{instance="a"}', values: 1x20 }
      - { series: 'clusterluck_ring_conflicts{instance="b"}', values: 1x5 0x15 }
      - { series: 'clusterluck_link_messages_dropped_total{instance="a",peer="b"}', values: 0+5x20 }
      - { series: 'clusterluck_link_messages_dropped_total{instance="a",peer="c"}', values: 0 9x19 }
      - { series: 'clusterluck_uptime_seconds{instance="a"}', values: 0+60x3 0+60x3 0+60x3 0+60x8 }
      - { series: 'clusterluck_uptime_seconds{instance="b"}', values: 0+60x9 0+60x10 }
      - { series: 'clusterluck_gossip_stores_failed_total{instance="a"}', values: 0x17 1x2 }
      - { series: 'clusterluck_gossip_stores_failed_total{instance="b"}', values: 1x20 }
    alert_rule_test:
      - alertname: ClusterluckLinkDown
        eval_time: 20m
        exp_alerts:
          - exp_labels: { instance: a, peer: b, severity: warning }
            exp_annotations: { summary: a has no session with b }
      - alertname: ClusterluckMembershipDiffers
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: split, severity: warning }
            exp_annotations: { summary: The nodes of split disagree on the number of members }
      - alertname: ClusterluckMembershipConflict
        eval_time: 20m
        exp_alerts:
          - exp_labels: { instance: a, severity: warning }
            exp_annotations: { summary: a has unresolved concurrent changes of a member }
      - alertname: ClusterluckMessagesDropped
        eval_time: 20m
        exp_alerts:
          - exp_labels: { instance: a, peer: b, severity: warning }
            exp_annotations: { summary: a keeps dropping messages to b }
      - alertname: ClusterluckNodeRestarting
        eval_time: 20m
        exp_alerts:
          - exp_labels: { instance: a, severity: warning }
            exp_annotations: { summary: a has restarted more than twice in 30 minutes }
      - alertname: ClusterluckMembershipNotStored
        eval_time: 20m
        exp_alerts:
          - exp_labels: { instance: a, severity: critical }
            exp_annotations: { summary: a cannot write its membership to disk }
  - name: failing, slow, stuck and undelivered calls fire, and cancelled ones do not
    interval: 1m
    input_series:
      - { series: 'clusterluck_call_errors_total{server="carts",error="timeout"}', values: 0+6x20 }
      - { series: 'clusterluck_call_duration_seconds_count{server="carts"}', values: 0+60x20 }
      - { series: 'clusterluck_call_errors_total{server="mail",error="cancelled"}', values: 0+30x20 }
      - { series: 'clusterluck_call_duration_seconds_count{server="mail"}', values: 0+60x20 }
      - { series: 'clusterluck_call_duration_seconds_bucket{server="carts",le="1"}', values: 0+50x20 }
      - { series: 'clusterluck_call_duration_seconds_bucket{server="carts",le="2"}', values: 0+60x20 }
      - { series: 'clusterluck_call_duration_seconds_bucket{server="carts",le="+Inf"}', values: 0+60x20 }
      - { series: 'clusterluck_call_duration_seconds_bucket{server="mail",le="1"}', values: 0+60x20 }
      - { series: 'clusterluck_call_duration_seconds_bucket{server="mail",le="+Inf"}', values: 0+60x20 }
      - { series: 'clusterluck_calls_pending{instance="a",server="stock",message="take"}', values: 3x20 }
      - { series: 'clusterluck_call_duration_seconds_count{instance="a",server="stock",message="take"}', values: 7x20 }
      - { series: 'clusterluck_calls_pending{server="mail"}', values: 3x20 }
      - { series: 'clusterluck_outgoing_call_errors_total{instance="a",error="link_down"}', values: 0+60x20 }
      - { series: 'clusterluck_outgoing_call_errors_total{instance="a",error="timeout"}', values: 0+60x20 }
      - { series: 'clusterluck_server_mailbox_messages{instance="a",server="stock"}', values: 95x20 }
      - { series: 'clusterluck_server_mailbox_capacity{instance="a",server="stock"}', values: 100x20 }
      - { series: 'clusterluck_server_mailbox_messages{instance="a",server="mail"}', values: 50x20 }
      - { series: 'clusterluck_server_mailbox_capacity{instance="a",server="mail"}', values: 100x20 }
    alert_rule_test:
      - alertname: ClusterluckCallsFailing
        eval_time: 20m
        exp_alerts:
          - exp_labels: { server: carts, severity: critical }
            exp_annotations: { summary: Over 5 % of the calls to carts fail }
      - alertname: ClusterluckCallsSlow
        eval_time: 20m
        exp_alerts:
          - exp_labels: { server: carts, severity: warning }
            exp_annotations: { summary: Over 1 % of the calls to carts take more than a second }
      - alertname: ClusterluckCallsStuck
        eval_time: 20m
        exp_alerts:
          - exp_labels: { instance: a, server: stock, message: take, severity: critical }
            exp_annotations: { summary: stock on a has answered no take for five minutes }
      - alertname: ClusterluckCallsUndelivered
        eval_time: 20m
        exp_alerts:
          - exp_labels: { instance: a, error: link_down, severity: critical }
            exp_annotations: { summary: Calls of a keep failing with link_down }
      - alertname: ClusterluckMailboxFull
        eval_time: 20m
        exp_alerts:
          - exp_labels: { instance: a, server: stock, severity: warning }
            exp_annotations: { summary: The mailbox of stock on a is nearly full }
  - name: trouble with data fires if it lasts, and conflicts do not
    interval: 1m
    input_series:
      - { series: 'clusterluck_operation_errors_total{layer="table",name="carts",error="unavailable"}', values: 0+6x20 }
      - { series: 'clusterluck_operation_duration_seconds_count{layer="table",name="carts"}', values: 0+60x20 }
      - { series: 'clusterluck_operation_errors_total{layer="table",name="stock",error="conflict"}', values: 0+30x20 }
      - { series: 'clusterluck_operation_duration_seconds_count{layer="table",name="stock"}', values: 0+60x20 }
      - { series: 'clusterluck_durable_failing{instance="a"}', values: 1x20 }
      - { series: 'clusterluck_durable_failing{instance="b"}', values: 0x15 1x4 }
      - { series: 'clusterluck_durable_shards_unavailable{instance="a"}', values: 2x20 }
      - { series: 'clusterluck_durable_shards_unavailable{instance="b"}', values: 0x19 1 }
      - { series: 'clusterluck_durable_lag_entries{instance="a"}', values: 20000x20 }
      - { series: 'clusterluck_durable_lag_entries{instance="b"}', values: 500x20 }
      - { series: 'clusterluck_lock_leader{job="lost",instance="a"}', values: 0x20 }
      - { series: 'clusterluck_lock_leader{job="led",instance="b"}', values: 0x20 }
      - { series: 'clusterluck_lock_leader{job="led",instance="c"}', values: 1x20 }
      - { series: 'clusterluck_table_behind{instance="a",table="carts"}', values: 1x20 }
      - { series: 'clusterluck_table_behind{instance="a",table="stock"}', values: 1x9 0x10 }
      - { series: 'clusterluck_fsync_duration_seconds_bucket{instance="a",le="0.25"}', values: 0+50x20 }
      - { series: 'clusterluck_fsync_duration_seconds_bucket{instance="a",le="1"}', values: 0+60x20 }
      - { series: 'clusterluck_fsync_duration_seconds_bucket{instance="a",le="+Inf"}', values: 0+60x20 }
      - { series: 'clusterluck_fsync_duration_seconds_bucket{instance="b",le="0.25"}', values: 0+60x20 }
      - { series: 'clusterluck_fsync_duration_seconds_bucket{instance="b",le="+Inf"}', values: 0+60x20 }
      - { series: 'clusterluck_fsync_errors_total{instance="a"}', values: 0x17 1x2 }
      - { series: 'clusterluck_fsync_errors_total{instance="b"}', values: 1x20 }
    alert_rule_test:
      - alertname: ClusterluckOperationsFailing
        eval_time: 20m
        exp_alerts:
          - exp_labels: { layer: table, name: carts, severity: critical }
            exp_annotations: { summary: Over 5 % of the operations of table carts fail }
      - alertname: ClusterluckDurableItemsFailing
        eval_time: 20m
        exp_alerts:
          - exp_labels: { instance: a, severity: warning }
            exp_annotations: { summary: Reminders or messages keep failing on a }
      - alertname: ClusterluckShardsUnavailable
        eval_time: 20m
        exp_alerts:
          - exp_labels: { instance: a, severity: critical }
            exp_annotations: { summary: a sees 2 durable shards that accept no calls }
      - alertname: ClusterluckDurableReplicaLags
        eval_time: 20m
        exp_alerts:
          - exp_labels: { instance: a, severity: warning }
            exp_annotations: { summary: A durable replica is 20000 entries behind a }
      - alertname: ClusterluckLocksHaveNoLeader
        eval_time: 20m
        exp_alerts:
          - exp_labels: { job: lost, severity: critical }
            exp_annotations: { summary: The lock voters of lost have no leader }
      - alertname: ClusterluckTableBehind
        eval_time: 20m
        exp_alerts:
          - exp_labels: { instance: a, table: carts, severity: warning }
            exp_annotations: { summary: Table carts on a has not caught up }
      - alertname: ClusterluckDiskSlow
        eval_time: 20m
        exp_alerts:
          - exp_labels: { instance: a, severity: warning }
            exp_annotations: { summary: Over 1 % of the syncs on a take more than 250 ms }
      - alertname: ClusterluckSyncFailed
        eval_time: 20m
        exp_alerts:
          - exp_labels: { instance: a, severity: critical }
            exp_annotations: { summary: A sync has failed on a }
