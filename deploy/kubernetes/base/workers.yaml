apiVersion: apps/v1
kind: Deployment
metadata:
  name: ringrift-worker
spec:
  replicas: 2
  strategy:
    # Stop a worker before replacing it, because spare CPUs or GPUs are rare.
    rollingUpdate: {maxSurge: 0, maxUnavailable: 50%}
  selector:
    matchLabels:
      app.kubernetes.io/name: ringrift
      app.kubernetes.io/component: worker
  template:
    metadata:
      labels:
        app.kubernetes.io/name: ringrift
        app.kubernetes.io/component: worker
    spec:
      enableServiceLinks: false
      automountServiceAccountToken: false
      # The pause container then reaps the jobs of a node that was killed.
      shareProcessNamespace: true
      # The sentinel gives a node up to 60 s to save its results and upload its files.
      terminationGracePeriodSeconds: 90
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        # The default policy would make the private keys group-readable at every start.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: worker
          image: ringrift
          args: [node, --profile, ephemeral, --join-file, /etc/ringrift/token]
          envFrom:
            - configMapRef: {name: ringrift}
          env:
            # The profile's defaults assume a large disk of the node's own.
            - {name: RINGRIFT_NODE_DISK_FLOOR_BYTES, value: "1000000000"}
            - {name: RINGRIFT_NODE_MAX_UNUSED_BYTES, value: "1000000000"}
          ports:
            - {name: peer, containerPort: 8775}
            - {name: probe, containerPort: 8771}
          startupProbe:
            httpGet: {path: /live, port: probe}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: 120
          # The sentinel replaces a hung node within 150 s. This probe acts only if that fails.
          livenessProbe:
            httpGet: {path: /live, port: probe}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 18
          readinessProbe:
            httpGet: {path: /ready, port: probe}
            periodSeconds: 5
            timeoutSeconds: 5
          # The node runs one job for each core of its limit, and at most one per GB.
          resources:
            requests: {cpu: "4", memory: 8Gi, ephemeral-storage: 10Gi}
            limits: {cpu: "4", memory: 8Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: tmp, mountPath: /tmp}
            - {name: token, mountPath: /etc/ringrift, readOnly: true}
      volumes:
        - name: data
          emptyDir: {}
        - name: tmp
          emptyDir: {}
        # bootstrap.sh creates this secret. Until then, the pods wait in ContainerCreating.
        - name: token
          secret: {secretName: ringrift-worker-token, defaultMode: 0440}
