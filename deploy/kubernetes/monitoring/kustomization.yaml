# Scrape jobs for the Prometheus Operator, with the names that deploy/alerts.yaml expects.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: onced
resources:
  - servicemonitor.yaml
  - podmonitor.yaml
