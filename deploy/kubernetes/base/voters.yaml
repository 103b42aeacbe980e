apiVersion: v1
kind: Service
metadata:
  name: ringrift-voter
spec:
  clusterIP: None
  # Voters become ready only after they have reached each other.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/name: ringrift
    app.kubernetes.io/component: voter
  ports:
    - {name: peer, port: 8775}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: ringrift-voter
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: ringrift
      app.kubernetes.io/component: voter
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: ringrift-voter
spec:
  serviceName: ringrift-voter
  replicas: 3
  # After an outage, no voter is ready until a majority runs. Updates still go one by one.
  podManagementPolicy: Parallel
  minReadySeconds: 15
  selector:
    matchLabels:
      app.kubernetes.io/name: ringrift
      app.kubernetes.io/component: voter
  template:
    metadata:
      labels:
        app.kubernetes.io/name: ringrift
        app.kubernetes.io/component: voter
      annotations:
        kubectl.kubernetes.io/default-container: voter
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
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: ringrift
                    app.kubernetes.io/component: voter
      initContainers:
        # A voter with an empty volume waits here, so it can never create a second cluster.
        - name: bootstrap
          image: ringrift
          command:
            - sh
            - -c
            - |
              trap 'exit 1' TERM
              [ -e /data/bootstrapped ] || echo "Waiting for deploy/kubernetes/bootstrap.sh."
              until [ -e /data/bootstrapped ]; do sleep 1; done
              # Let the command that created the file return before this container ends.
              sleep 1
          resources:
            requests: {cpu: 100m, memory: 256Mi}
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: tmp, mountPath: /tmp}
      containers:
        - name: voter
          image: ringrift
          args: [node, --no-create, --profile, voter]
          envFrom:
            - configMapRef: {name: ringrift}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            # Join tokens and peers keep this name, which outlives the pod's IP address.
            - name: RINGRIFT_PEERS_ADVERTISE
              value: $(POD_NAME).ringrift-voter.$(POD_NAMESPACE).svc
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
          resources:
            requests: {cpu: 500m, memory: 1Gi}
            limits: {memory: 2Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: tmp, mountPath: /tmp}
      volumes:
        # In memory, because the root key passes through it during the bootstrap.
        - name: tmp
          emptyDir: {medium: Memory, sizeLimit: 256Mi}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 50Gi}
