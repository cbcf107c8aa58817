# Workers for the nodes of kubernetes.yaml. They have their own image, so either is deployed without the other.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: app-worker
spec:
  # There is no `replicas`, because each `kubectl apply` would undo the autoscaler's choice.
  strategy:
    rollingUpdate:
      maxUnavailable: 0
      maxSurge: 25%
  # A worker has no port to probe. One that reaches no node exits within this time, which stops the rollout.
  minReadySeconds: 30
  selector:
    matchLabels:
      app: app-worker
  template:
    metadata:
      labels:
        app: app-worker
    spec:
      enableServiceLinks: false
      automountServiceAccountToken: false
      # With any image, the pod's own process 1 then reaps the processes that a killed task leaves behind.
      shareProcessNamespace: true
      # Longer than the timeout of the longest task. A worker exits as soon as its tasks have ended.
      terminationGracePeriodSeconds: 3900
      securityContext:
        runAsNonRoot: true
        runAsUser: 7022
        runAsGroup: 7022
        fsGroup: 7022
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: worker
          image: app-worker:latest
          imagePullPolicy: IfNotPresent
          command: ["app", "worker"]
          env:
            - name: NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: CLUSTERLUCK_COOKIE_FILE
              value: /etc/clusterluck/cookie
            - name: CLUSTERLUCK_MEET
              value: app-0.app.$(NAMESPACE).svc:7022,app-1.app.$(NAMESPACE).svc:7022,app-2.app.$(NAMESPACE).svc:7022
          resources:
            # For all its slots. The limit keeps one bad input from taking the memory of a node on the same machine.
            requests:
              cpu: "2"
              memory: 2Gi
            limits:
              memory: 2Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: ["ALL"]
          volumeMounts:
            - name: scratch
              mountPath: /tmp
            - name: cookie
              mountPath: /etc/clusterluck
              readOnly: true
      volumes:
        - name: scratch
          emptyDir: {}
        - name: cookie
          secret:
            secretName: app-cookie
            defaultMode: 0400
