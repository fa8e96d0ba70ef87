apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: onced-gateway
  labels: {app.kubernetes.io/name: onced}
spec:
  namespaceSelector: {any: true}
  selector:
    matchLabels: {onced-gateway: "true"}
  podMetricsEndpoints:
    - port: onced-status
      interval: 15s
      relabelings:
        - {targetLabel: job, replacement: onced-gateway}
        - {targetLabel: instance, sourceLabels: [__meta_kubernetes_namespace, __meta_kubernetes_pod_name], separator: /}
        # The dashboard selects a cluster and its gateways by the namespace of the nodes.
        - {targetLabel: namespace, replacement: onced}
