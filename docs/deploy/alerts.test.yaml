# Run with `promtool test rules alerts.test.yaml`.
rule_files: [alerts.yaml]
tests:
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
