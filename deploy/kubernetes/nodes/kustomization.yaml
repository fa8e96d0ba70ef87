# A cluster of three nodes. docs/kubernetes.md explains how to install it.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: onced
images:
  - name: onced
    newName: registry.example.com/onced   # where you have pushed the image
    newTag: VERSION
resources:
  - statefulset.yaml
  - service.yaml
  - disruptionbudget.yaml
  - networkpolicy.yaml
# The name of the ConfigMap contains a hash of the file, so that a change restarts the nodes one at a time.
configMapGenerator:
  - name: onced
    files: [onced.yaml]
