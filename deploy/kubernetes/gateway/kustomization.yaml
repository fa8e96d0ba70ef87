# An example of an application with `onced gateway` in its pods. See docs/kubernetes.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: payments
images:
  - name: onced
    newName: registry.example.com/onced   # where you have pushed the image
    newTag: VERSION
resources:
  - deployment.yaml
  - service.yaml
configMapGenerator:
  - name: onced-gateway
    files: [gateway.yaml]
