cluster_secret_file: $DIR/cluster.secret
tokens_file: $DIR/tokens
metrics_by_tenant: true
gateway:
  upstream: http://$SERVICE
  tenant: authorization
  routes:
    - match: /charge/*
