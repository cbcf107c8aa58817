# Gives each running or waiting task a slot. The metric comes from prometheus-adapter, with this in its configuration:
#
#   externalRules:
#     - seriesQuery: clusterluck_task_waiting
#       resources: {overrides: {namespace: {resource: namespace}}}
#       name: {as: task_demand}
#       # Each node reports the whole cluster, so this takes the maximum.
#       metricsQuery: >-
#         max by (task) (clusterluck_task_running{<<.LabelMatchers>>}
#         + clusterluck_task_waiting * (1 - clusterluck_task_paused))
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: app-worker
spec:
  scaleTargetRef:
    apiVersion: apps/v1
    kind: Deployment
    name: app-worker
  minReplicas: 1
  # More workers do not shorten a backlog that the task's own limits cause.
  maxReplicas: 20
  metrics:
    - type: External
      external:
        metric:
          name: task_demand
          selector:
            matchLabels:
              task: encode
        target:
          type: AverageValue
          # The slots of one worker.
          averageValue: "2"
