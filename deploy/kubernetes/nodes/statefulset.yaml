apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: onced
  labels: {app.kubernetes.io/name: onced}
spec:
  replicas: 3   # one for each of the peers in onced.yaml
  serviceName: onced
  # A node is not ready without the others, so Kubernetes must not wait for one before it starts the next.
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/name: onced}
  template:
    metadata:
      labels: {app.kubernetes.io/name: onced}
    spec:
      automountServiceAccountToken: false
      # Kubernetes would set variables that begin with ONCED_, and onced reads such variables as flags.
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30   # more than shutdown_delay, drain_timeout, and 10 seconds
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: onced}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: onced}
      containers:
        - name: onced
          image: onced
          args:
            - serve
            - --config=/etc/onced/onced.yaml
            - --node-id=$(POD_NAME)
            - --replace=$(POD_NAME)   # has an effect only if the pod has lost its volume
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef: {fieldPath: metadata.name}
          ports:
            - {name: api, containerPort: 8480}
            - {name: cluster, containerPort: 8481}
          startupProbe:
            httpGet: {path: /healthz, port: api}
            periodSeconds: 2
            failureThreshold: 150
          # Do not use /readyz here. A restart does not help a node that waits for the others.
          livenessProbe:
            httpGet: {path: /healthz, port: api}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: api}
            # DNS caches can return a pod's previous IP address for 30 seconds, and the next pod must not
            # stop before everyone can reach this one. Unlike minReadySeconds, this also delays evictions.
            initialDelaySeconds: 30
            periodSeconds: 2
            timeoutSeconds: 2
          # There is no CPU limit, because a throttled leader causes elections.
          resources:
            requests: {cpu: 500m, memory: 1Gi}
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - {name: data, mountPath: /var/lib/onced}
            - {name: config, mountPath: /etc/onced, readOnly: true}
            - {name: secrets, mountPath: /etc/onced-secrets, readOnly: true}
      volumes:
        - name: config
          configMap: {name: onced}
        - name: secrets
          secret: {secretName: onced}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 20Gi}   # see docs/cluster.md#size-the-machines
