apiVersion: apps/v1
kind: Deployment
metadata:
  name: payments
  labels: {app.kubernetes.io/name: payments}
spec:
  replicas: 2
  selector:
    matchLabels: {app.kubernetes.io/name: payments}
  template:
    metadata:
      labels:
        app.kubernetes.io/name: payments
        onced-gateway: "true"   # for ../monitoring/podmonitor.yaml
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false   # onced reads variables that begin with ONCED_ as flags
      terminationGracePeriodSeconds: 60   # shutdown_delay, the longest route timeout, 10 seconds, and the application's shutdown
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      # Kubernetes stops an init container with `restartPolicy: Always` after the other containers. The
      # application therefore runs until the gateway has recorded the outcomes of all requests.
      initContainers:
        # Replace this test service with your application. It listens on loopback, so that no request can
        # bypass the gateway. It knows only the charges of its own pod, but your lookup must find those of all
        # pods. Otherwise, a charge that a pod's failure has interrupted runs again.
        - name: application
          restartPolicy: Always
          image: onced
          args: [provider, "--addr=127.0.0.1:3000"]
          resources:
            requests: {cpu: 100m, memory: 128Mi}
            limits: {memory: 128Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
      containers:
        - name: gateway
          image: onced
          args: [gateway, --config=/etc/onced/gateway.yaml]
          ports:
            - {name: http, containerPort: 8080}
            - {name: onced-status, containerPort: 8482}
          livenessProbe:
            httpGet: {path: /healthz, port: onced-status}
            timeoutSeconds: 5
            failureThreshold: 6
          # This is the application's own check, which the gateway forwards. Do not use /readyz on port 8482.
          # It fails in all pods if the cluster is down, and unprotected requests would then fail too.
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 2
            timeoutSeconds: 2
          resources:
            requests: {cpu: 100m, memory: 256Mi}
            limits: {memory: 1Gi}   # well above max_body_memory
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - {name: onced-config, mountPath: /etc/onced, readOnly: true}
            - {name: onced-secrets, mountPath: /etc/onced-secrets, readOnly: true}
            - {name: onced-tmp, mountPath: /tmp}
      volumes:
        - name: onced-tmp   # for large responses on their way to a bucket
          emptyDir: {}
        - name: onced-config
          configMap: {name: onced-gateway}
        - name: onced-secrets
          secret: {secretName: onced-gateway}
