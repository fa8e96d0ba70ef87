apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: onced
  labels: {app.kubernetes.io/name: onced}
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: onced}
  endpoints:
    - port: api
      interval: 15s
      authorization:
        credentials: {name: onced-metrics, key: metrics-token}
      relabelings:
        - {targetLabel: job, replacement: onced}
        # The default is the IP address, which changes with every restart.
        - {targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
