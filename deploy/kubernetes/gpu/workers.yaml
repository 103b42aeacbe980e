apiVersion: apps/v1
kind: Deployment
metadata:
  name: ringrift-worker
spec:
  template:
    spec:
      containers:
        - name: worker
          image: ringrift-cuda
          args: [node, --profile, gpu-container, --join-file, /etc/ringrift/token]
          resources:
            requests: {cpu: "8", memory: 24Gi}
            limits: {cpu: "8", memory: 24Gi, nvidia.com/gpu: 1}
          volumeMounts:
            - {name: shared-memory, mountPath: /dev/shm}
      tolerations:
        - {key: nvidia.com/gpu, operator: Exists, effect: NoSchedule}
      volumes:
        - name: shared-memory
          emptyDir: {medium: Memory, sizeLimit: 1Gi}
