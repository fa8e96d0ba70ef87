# The namespace is not part of a kustomization, because `kubectl delete -k` would then delete the volumes.
apiVersion: v1
kind: Namespace
metadata:
  name: onced
  labels:
    pod-security.kubernetes.io/enforce: restricted
