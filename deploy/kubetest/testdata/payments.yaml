# This patch puts a gateway on each machine. Its application charges at one shared provider, because the ledger of the
# example's application would be lost with its pod, and a second charge would go unnoticed.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: payments
spec:
  replicas: 3
  template:
    spec:
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          nodeTaintsPolicy: Honor
          matchLabelKeys: [pod-template-hash]
          labelSelector:
            matchLabels: {app.kubernetes.io/name: payments}
      initContainers:
        - name: application
          image: RELAY_IMAGE
          args: [--upstream=PROVIDER]
