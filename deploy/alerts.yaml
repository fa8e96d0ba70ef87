# Alerts for an onced cluster. Each description says what to do, in Markdown with links into the repository.
# scripts/reference writes the alerts in docs/alerts.md from this file.
# The scrape jobs must be named "onced" for the nodes and "onced-gateway" for the gateways.
# If there are several clusters, give the targets of each one a different "namespace" label.
groups:
  - name: onced
    rules:
      - alert: OncedNoLeader
        expr: |
          max by (namespace, job) (onced_leader or 0 * up{job="onced"}) == 0
          or absent(onced_leader or up{job="onced"})
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "The cluster has no leader, and protected requests fail."
          description: |-
            Check that two of three nodes run and can reach each other's cluster port. If `onced status` reports a healthy
            cluster, Prometheus cannot scrape the leader.
      - alert: OncedCallsUndecided
        expr: sum by (namespace, job) (rate(onced_undecided_calls_total[2m]) > 0 or rate(onced_overloaded_reserves_total[2m])) > 0
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "The cluster does not decide on calls in time."
          description: |-
            Calls fail with `503`, and clients can safely retry them. Check the disks and the network. If
            `onced_overloaded_reserves_total` grows, the cluster receives more calls than it can write.
      - alert: OncedGatewayCannotReserve
        expr: rate(onced_unavailable_total{job="onced-gateway"}[2m]) > 0
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot use the cluster, and protected requests fail."
          description: |-
            If the cluster is healthy, a standalone gateway cannot reach it, or its API token was revoked.
            `curl http://GATEWAY:8482/readyz` shows the reason.
      - alert: OncedServiceRefused
        expr: onced_finding{kind="refused_service"} == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} reports that the nodes keep refusing a service."
          description: |-
            `onced status`, or a gateway's log, says why. The audit log names the machines.
      - alert: OncedGatewayRejectsCertificate
        expr: onced_finding{kind="node_certificate"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot open new connections to a node."
          description: |-
            **Restart nothing**, because only the open connections work. The gateway's log says what is wrong with the node's
            certificate. Correct the certificate or the gateway's `ca`, and send SIGHUP.
      - alert: OncedDiskAlmostFull
        expr: onced_disk_free_bytes < 2 * onced_disk_floor_bytes
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "The disk of {{ $labels.instance }} is almost full."
          description: |-
            Add disk space now, and never delete files in the data directory. The node stops if a write fails.
      - alert: OncedDisksFull
        expr: onced_finding{kind="disks_full"} == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} refuses new keys."
          description: |-
            Add [disk space](docs/cluster.md#size-the-machines), and start any node that is down.
      - alert: OncedKeysLost
        expr: onced_finding{kind="lost_entries"} == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has keys that its cluster has lost."
          description: |-
            Retries of the lost keys run again, except on routes with a lookup. Keep the data directory of the node that
            reports the loss, and [bring the keys back](docs/backup.md#bring-back-lost-keys).
      - alert: OncedTablesDiffer
        expr: onced_finding{kind="tables_differ"} == 1
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} reports that the nodes' tables have differed."
          description: |-
            `onced status` names the period in doubt. Start any node that is down, keep all data directories, and
            [find the intact table](docs/backup.md#tables-differ).
      - alert: OncedNodeCopied
        expr: onced_finding{kind="copied_node"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} reports two processes with one identity."
          description: |-
            A data directory or a machine was copied. `onced status` names both processes. Stop the copy.
      - alert: OncedNodeStray
        expr: onced_finding{kind="stray_node"} == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} has formed a cluster of its own."
          description: |-
            A node was rebuilt without `peers`, so it does not know your keys. Stop the node, and
            [replace it](docs/cluster.md#replace-a-node). To prevent this, set `cluster_id` on all nodes.
      - alert: OncedRouteRefused
        expr: max by (namespace, job) (onced_refused_routes{refused="requests"}) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "A route responds with 503, because its settings would hide live keys."
          description: |-
            `onced status` names the route and the option. [Undo or accept the change](docs/changes.md#if-a-change-is-refused).
      - alert: OncedRouteUnguarded
        expr: max by (namespace, job) (onced_unguarded_routes or onced_finding{kind="old_gateway"}) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: "Some gateways run a route without its guard."
          description: |-
            An order can be paid twice. `onced status` names the route. [Give all gateways the guard](docs/changes.md#guards),
            and upgrade those whose release has no guards.
      - alert: OncedReloadRefused
        expr: max by (namespace, job) (onced_refused_routes{refused="reload"}) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "A gateway keeps its old settings, because the new ones would hide live keys."
          description: |-
            After a restart, the route responds with `503`. [Undo or accept the change](docs/changes.md#if-a-change-is-refused).
      - alert: OncedGapOpen
        expr: max by (namespace, job) (onced_gap_open) == 1
        labels: {severity: warning}
        annotations:
          summary: "Operations may have run that the cluster has no record of."
          description: |-
            This is expected after a restore, a recovery, lost keys, an accepted change, or `onced gap start`. Import the keys of the routes
            that `onced status` names as unprotected, and silence the alert until the [gap](docs/changes.md#gaps) ends.
      - alert: OncedNodeDown
        expr: up{job="onced"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} does not respond."
          description: |-
            [Start the node](docs/troubleshooting.md#a-node-does-not-start). If it is running, check the API token that
            Prometheus uses.
      - alert: OncedNodeMissing
        expr: count by (namespace, job) (up{job="onced"}) < max by (namespace, job) (onced_voters)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The cluster has more voters than Prometheus has targets."
          description: |-
            Find the node with `onced status`. Start it, [replace it](docs/cluster.md#replace-a-node), or add it to the scrape job.
            On Kubernetes, the usual cause is a pod that cannot be scheduled.
      - alert: OncedTooFewVoters
        expr: max by (namespace, job) (onced_voters > 0) < 3
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: "The cluster has fewer than three voters, and stops if one of them fails."
          description: |-
            Usually, a node was removed, and its replacement has not joined or caught up. Check the new node's log, or
            [add a node](docs/cluster.md#add-a-node). If you run a single node on purpose, delete this rule.
      - alert: OncedNodeNotReady
        expr: onced_ready == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} is not ready."
          description: |-
            `curl --cacert ca.crt https://NODE:8480/readyz` shows why. A new node is not ready until it has received all keys.
      - alert: OncedDiskSlow
        expr: onced_finding{kind="slow_disk"} == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} is slow, or the node lacks CPU time."
          description: |-
            Check what else uses the disk and the CPU. The cluster [avoids the node](docs/troubleshooting.md#a-disk-is-slow) as
            long as the other nodes are fast.
      - alert: OncedNodeCannotCatchUp
        expr: onced_finding{kind="catch_up"} == 1
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot bring a member up to date."
          description: |-
            `onced status` says why the member cannot [catch up](docs/cluster.md#how-a-node-catches-up), and what to do.
      - alert: OncedNodeMoved
        expr: onced_finding{kind="moved_node"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} reports a member at the wrong address."
          description: |-
            `onced status` names both addresses. Correct the settings, or [move the node](docs/cluster.md#move-nodes).
      - alert: OncedGatewayNodeList
        expr: onced_finding{kind="node_list"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "The list of nodes of {{ $labels.instance }} does not match its cluster."
          description: |-
            The next failure of a node can cut this gateway off from the cluster. The gateway's log says what to change in
            `nodes`.
      - alert: OncedReloadFailed
        expr: onced_finding{kind="reload_failed"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} could not reload its settings, tokens, or certificates."
          description: |-
            The process keeps its old routes, certificates, or API tokens, **even revoked ones**, and a restart can fail.
            Its log names the error. Correct the file, and send SIGHUP.
      - alert: OncedTokensSuspended
        expr: onced_finding{kind="suspended_tokens"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses tokens that nobody has confirmed after a restore."
          description: |-
            Calls with these tokens get `503`. [Revoke or confirm](docs/security.md#after-a-restore) each token.
      - alert: OncedEncryptionKeyMissing
        expr: onced_finding{kind="missing_key"} == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} needs an encryption key that is no longer in its key file."
          description: |-
            **Do not stop the node**, which has the key only in memory. `onced status` names the key. Add the key to the key
            file again, and send SIGHUP. If the key is lost,
            [give all nodes a new one](docs/rotation.md#a-missing-or-wrong-key).
      - alert: OncedEncryptionKeysDiffer
        expr: onced_finding{kind="encryption"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} reports that the members have different encryption keys."
          description: |-
            Until all nodes have the same key, encryption stays off, or new data is still encrypted with an old key.
            `onced status` says which node has which key.
            [Give all nodes the same key file](docs/rotation.md#rotate-the-key).
      - alert: OncedOldBytesRemain
        expr: onced_finding{kind="old_bytes"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot remove old data from its files."
          description: |-
            `onced status` says why the node cannot [purge](docs/erasure.md#when-the-bytes-leave-the-disk) or encrypt its files. The
            usual cause is a full disk. The node keeps trying.
      - alert: OncedAuthorizeFailing
        expr: onced_finding{kind="authorize"} == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.instance }} cannot find out who its callers are."
          description: |-
            The routes with [`authorize`](docs/authorize.md#what-the-endpoint-must-respond) respond with `503`. `onced status`, or
            the log of a standalone gateway, shows the error. Correct the endpoint or the setting.
      - alert: OncedJWTKeys
        expr: onced_finding{kind="jwt_keys"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot fetch the keys of the identity provider."
          description: |-
            Requests whose JWT is signed with a [new key](docs/authorize.md#keys-of-the-issuer) get `503`. The gateway's log names
            the cause. Correct `jwt_keys` and send SIGHUP, or restore access to the provider. Do not restart the gateway before
            that, because it would lose the keys that it knows.
      - alert: OncedNotificationsFailing
        expr: onced_finding{kind="notifications"} == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot deliver notifications about unknown outcomes."
          description: |-
            `onced status` shows the error. Start the [receiver](docs/monitoring.md#notifications), or correct its URL or secret.
            The events are kept until it accepts them.
      - alert: OncedNotificationsOff
        expr: onced_notifications_enabled == 0 and on (namespace, job) onced_notifications_enabled == 1
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} has no notify_url, but other nodes have one."
          description: |-
            No notifications are sent while this node is the leader. Give it the `notify_url` and `notify_secret_file` of
            the other nodes, and restart it.
      - alert: OncedGatewayDown
        expr: up{job="onced-gateway"} == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "The gateway {{ $labels.instance }} does not respond."
          description: |-
            Start the gateway. The operations that it was forwarding become `unknown`, so check that they are
            [settled](docs/lookups.md#if-a-gateway-fails-for-good).
      - alert: OncedGatewayOverloaded
        expr: rate(onced_gateway_overloaded_total{reason!~"slow_body|breaker"}[2m]) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses requests because of {{ $labels.reason }}."
          description: |-
            The refused requests did not run. Check whether your service has become slow. If it can handle more requests,
            raise the setting in the `reason` label. The reason `cluster` means that [onced is overloaded](docs/performance.md#overload).
      - alert: OncedBreakerOpen
        expr: rate(onced_gateway_overloaded_total{reason="breaker"}[2m]) > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} refuses new keys of {{ $labels.route }}, because the service is in trouble."
          description: |-
            Repair your service, and the [circuit breaker](docs/gateway.md#when-your-service-fails) closes by itself. The
            gateway's log says if the service fails only for one account.
      - alert: OncedOutcomesUnknown
        expr: max by (namespace, job, route) (onced_unknown_oldest_seconds) > 300
        labels: {severity: warning}
        annotations:
          summary: "Operations of {{ $labels.route }} may have happened, and someone must check."
          description: |-
            Retries fail until you [settle the keys](docs/troubleshooting.md#a-key-is-stuck). With a
            [lookup](docs/lookups.md), the gateway or the middleware settles them for you. During an
            [import](docs/import.md), expect this alert until the last step.
      - alert: OncedOrdersUnconfirmed
        expr: max by (namespace, job) (onced_unconfirmed_orders) > 0
        labels: {severity: warning}
        annotations:
          summary: "Orders are paid, but their handler was interrupted."
          description: |-
            `onced keys list --unconfirmed` shows the orders. [Check each one](docs/troubleshooting.md#an-order-is-unconfirmed)
            in your service, and then run `onced keys check`, which ends this alert.
      - alert: OncedLookupsFail
        # The second line finds the first event, which creates the time series.
        expr: |
          increase(onced_gateway_probes_total{result="failed"}[10m]) > 0
          or (onced_gateway_probes_total{result="failed"} unless onced_gateway_probes_total offset 10m)
        labels: {severity: warning}
        annotations:
          summary: "Lookups of {{ $labels.route }} do not settle outcomes."
          description: |-
            Your service did not respond as [expected](docs/lookups.md). Search the gateway's log for
            `the lookup did not settle the outcome`.
      - alert: OncedReplaysDiffer
        # The second line finds the first event, which creates the time series.
        expr: |
          increase(onced_gateway_differing_replays_total[10m]) > 0
          or (onced_gateway_differing_replays_total unless onced_gateway_differing_replays_total offset 10m)
        labels: {severity: warning}
        annotations:
          summary: "Requests of {{ $labels.route }} did not run, although they differ from the first one with their key."
          description: |-
            They differ in a part that [`only_fields`](docs/routes.md#fingerprints) leaves out. The gateway's log names their keys.
            If a request was another operation, run it by hand, and add that part to `key_from`. If the difference is harmless,
            use `ignore_fields` instead.
      - alert: OncedResponsesLost
        # The second line finds the first event, which creates the time series.
        expr: |
          increase(onced_gateway_blobs_total{event=~"not_kept|missing|damaged|unreadable"}[10m]) > 0
          or (onced_gateway_blobs_total{event=~"not_kept|missing|damaged|unreadable"} unless onced_gateway_blobs_total offset 10m)
        labels: {severity: warning}
        annotations:
          summary: "Large responses cannot be stored or replayed."
          description: |-
            The operation does not run again, but a retry does not receive the body. Check the
            [bucket or directory](docs/routes.md#large-responses), and the gateway's log.
      - alert: OncedWritesSlow
        expr: histogram_quantile(0.9, sum by (namespace, job, le) (rate(onced_write_duration_seconds_bucket[5m]))) > 0.2
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "One write in ten takes longer than 200 ms."
          description: |-
            The usual cause is a slow or shared disk. [Traces](docs/monitoring.md#traces) show whether the time is spent in
            the queue, the commit, or the network.
      - alert: OncedElectionsRepeat
        # A node reports term 0 while it starts.
        expr: max by (namespace, job) (changes((onced_term > 0)[15m:15s])) > 3
        labels: {severity: warning}
        annotations:
          summary: "The cluster elects new leaders repeatedly."
          description: |-
            Look for slow disks, a lossy network, or too little CPU time. As a last resort, raise `election_timeout` on all nodes.
      - alert: OncedDiskFillsUp
        expr: predict_linear(onced_disk_free_bytes[6h], 24 * 3600) < onced_disk_floor_bytes
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "The disk of {{ $labels.instance }} will be full within a day."
          description: |-
            Add [disk space](docs/cluster.md#size-the-machines) on all nodes. A shorter `retention` helps only later, because stored
            keys keep theirs.
      - alert: OncedBackupOld
        expr: min by (namespace, job) (onced_backup_age_seconds) > 2 * max by (namespace, job) (onced_backup_interval_seconds)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: "The newest backup is older than twice the backup interval."
          description: |-
            A restore would lose all keys since the last [scheduled backup](docs/backup.md#schedule-backups). Make a backup
            by hand, and look for the reason in the logs of the nodes.
      - alert: OncedBackupsFail
        expr: increase(onced_backup_failures_total[1h]) > 0
        labels: {severity: warning}
        annotations:
          summary: "A scheduled backup failed on {{ $labels.instance }}."
          description: |-
            The node's log shows the reason, usually a full destination or expired credentials.
      - alert: OncedCertificateExpires
        # onced status has the same rule.
        expr: |
          onced_certificate_expiry_timestamp_seconds - time()
          < clamp_max((onced_certificate_expiry_timestamp_seconds - onced_certificate_issue_timestamp_seconds) / 4, 14 * 86400)
        labels: {severity: warning}
        annotations:
          summary: "The certificate in {{ $labels.setting }} of {{ $labels.instance }} expires soon or has expired."
          description: |-
            [Renew the certificate](docs/rotation.md#renew-a-certificate), and send SIGHUP.
      - alert: OncedUpgradeUnfinished
        expr: |
          max by (namespace, job) (onced_feature_level_supported) > max by (namespace, job) (onced_feature_level)
          or count by (namespace, job) (count by (namespace, job, version) (onced_build_info)) > 1
        for: 1d
        labels: {severity: warning}
        annotations:
          summary: "An upgrade began more than a day ago and is not finished."
          description: |-
            The cluster may refuse new features. [Finish the upgrade](docs/upgrade.md), and remove members that are gone for good.
