# Gives each node a DNS name, such as onced-0.onced.onced.svc. Clients list all three names and find the leader.
apiVersion: v1
kind: Service
metadata:
  name: onced
  labels: {app.kubernetes.io/name: onced}
spec:
  clusterIP: None
  # The nodes must find each other before they can become ready.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: onced}
  ports:
    - {name: api, port: 8480, targetPort: api}
    - {name: cluster, port: 8481, targetPort: cluster}
