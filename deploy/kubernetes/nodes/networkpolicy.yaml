# Only the nodes can reach the cluster port. Only namespaces with the label onced-client=true can reach the API.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: onced
  labels: {app.kubernetes.io/name: onced}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: onced}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: onced}
      ports:
        - port: 8481
    - from:
        - namespaceSelector:
            matchLabels: {onced-client: "true"}
      ports:
        - port: 8480
