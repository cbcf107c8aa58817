# Three nodes of your program, with a durable store and its archive. They find each other by the headless service's name.
apiVersion: v1
kind: Service
metadata:
  name: app
spec:
  clusterIP: None
  # DNS must list a node before it is ready, because it becomes ready by reaching the others.
  publishNotReadyAddresses: true
  selector:
    app: app
  ports:
    - name: mesh
      port: 7022
---
# Send requests here, if your program serves HTTP. Unlike the headless service, it has only the pods that are ready.
apiVersion: v1
kind: Service
metadata:
  name: app-http
spec:
  selector:
    app: app
  ports:
    - name: http
      port: 80
      targetPort: http
---
# With three replicas, a quorum survives the loss of one node. An eviction waits until all are ready.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: app
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app: app
---
# All nodes share the archive, so its storage class must support ReadWriteMany.
# Kubernetes starts no pod while this volume is away. An archive in a bucket needs no volume, and never delays a start.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: app-archive
spec:
  accessModes: ["ReadWriteMany"]
  resources:
    requests:
      storage: 30Gi
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: app
spec:
  serviceName: app
  replicas: 3
  podManagementPolicy: Parallel
  # A rolling update could stop a second pod while one is not ready. The guide's page on deployment has a safe loop.
  updateStrategy:
    type: OnDelete
  selector:
    matchLabels:
      app: app
  template:
    metadata:
      labels:
        app: app
    spec:
      enableServiceLinks: false
      automountServiceAccountToken: false
      # With any image, the pod's own process 1 then reaps the processes that a killed task leaves behind.
      shareProcessNamespace: true
      # Longer than CLUSTERLUCK_GRACE.
      terminationGracePeriodSeconds: 60
      affinity:
        podAntiAffinity:
          # Two nodes on one machine would be a quorum that fails together.
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app: app
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: topology.kubernetes.io/zone
                labelSelector:
                  matchLabels:
                    app: app
      securityContext:
        runAsNonRoot: true
        runAsUser: 7022
        runAsGroup: 7022
        fsGroup: 7022
        # Otherwise each start would visit every object of the archive.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: node
          image: app:latest
          imagePullPolicy: IfNotPresent
          env:
            - name: CLUSTERLUCK_ID
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: CLUSTERLUCK_COOKIE_FILE
              value: /etc/clusterluck/cookie
            - name: CLUSTERLUCK_LISTEN
              value: 0.0.0.0:7022
            # While a pod is missing, the short name `app-0.app` would be looked up in the public domain `.app`.
            - name: CLUSTERLUCK_ADVERTISE
              value: $(CLUSTERLUCK_ID).app.$(NAMESPACE).svc:7022
            - name: CLUSTERLUCK_MEET
              value: dns:app.$(NAMESPACE).svc:7022
            - name: CLUSTERLUCK_EXPECT
              value: "3"
            # The node that founds the store at the first start. `App::founder` in your code would override it.
            - name: CLUSTERLUCK_DURABLE
              value: app-0
            # Nodes with empty volumes do not become ready while this is missing or has a store. A new or restored store needs another folder.
            - name: CLUSTERLUCK_ARCHIVE
              value: /archive/store
            - name: CLUSTERLUCK_DATA_DIR
              value: /data/node
            - name: CLUSTERLUCK_GRACE
              value: 50s
            - name: CLUSTERLUCK_METRICS_LISTEN
              value: 0.0.0.0:9122
            # A project from `clusterluck new` reads these two, and does not start without its token.
            - name: HTTP_LISTEN
              value: 0.0.0.0:8000
            - name: API_TOKEN
              valueFrom:
                secretKeyRef:
                  name: app-token
                  key: token
                  optional: true
          ports:
            - name: mesh
              containerPort: 7022
            - name: metrics
              containerPort: 9122
            - name: http
              containerPort: 8000
          resources:
            # See Sizing in the guide. There is no CPU limit: a throttled node misses heartbeats.
            requests:
              cpu: 250m
              memory: 1Gi
            limits:
              memory: 1Gi
          # A node answers `/live` while it verifies its files. This allows its program five minutes until then.
          startupProbe:
            httpGet:
              path: /live
              port: metrics
            periodSeconds: 2
            failureThreshold: 150
          readinessProbe:
            httpGet:
              path: /ready
              port: metrics
            # Three failures must fit into a sixth of CLUSTERLUCK_GRACE, for which a stopping node still serves HTTP.
            periodSeconds: 2
            timeoutSeconds: 5
          livenessProbe:
            httpGet:
              path: /live
              port: metrics
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: ["ALL"]
          volumeMounts:
            - name: data
              mountPath: /data
            - name: archive
              mountPath: /archive
            - name: cookie
              mountPath: /etc/clusterluck
              readOnly: true
      volumes:
        - name: archive
          persistentVolumeClaim:
            claimName: app-archive
        - name: cookie
          secret:
            secretName: app-cookie
            # With fsGroup it becomes 0440. The default, 0644, is refused: others could read the cookie.
            defaultMode: 0400
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: ["ReadWriteOnce"]
        resources:
          requests:
            # See Sizing in the guide.
            storage: 10Gi
