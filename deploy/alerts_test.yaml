# Each alert has a case in which it fires and one in which it does not. Samples are one minute apart.
# Run the cases with: go test -tags e2e -run TestAlertsFire ./e2e/monitoring
# That test removes the descriptions from the rules, so that the cases do not have to repeat them.
rule_files: [alerts.yaml]
tests:
  - name: an election, then a lost majority
    interval: 1m
    input_series:
      - {series: 'onced_leader{job="onced", instance="n1"}', values: 1 0 1 0 0}
    alert_rule_test:
      - {alertname: OncedNoLeader, eval_time: 1m, exp_alerts: []}
      - {alertname: OncedNoLeader, eval_time: 2m, exp_alerts: []}
      - alertname: OncedNoLeader
        eval_time: 4m
        exp_alerts:
          - exp_labels: {severity: critical, job: onced}
            exp_annotations: {summary: "The cluster has no leader, and protected requests fail."}

  - name: a healthy cluster does not hide one that is down
    interval: 1m
    input_series:
      - {series: 'onced_leader{job="onced", instance="n1", namespace="a"}', values: 1 1}
      - {series: 'up{job="onced", instance="n1", namespace="a"}', values: 1 1}
      - {series: 'up{job="onced", instance="n1", namespace="b"}', values: 0 0}
    alert_rule_test:
      - alertname: OncedNoLeader
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: critical, job: onced, namespace: b}
            exp_annotations: {summary: "The cluster has no leader, and protected requests fail."}

  - name: there are no nodes
    interval: 1m
    alert_rule_test:
      - alertname: OncedNoLeader
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations: {summary: "The cluster has no leader, and protected requests fail."}

  - name: one failover, then lasting failures
    interval: 1m
    input_series:
      - {series: 'onced_undecided_calls_total{job="onced", instance="n1"}', values: 0 9x9 10+5x9}
    alert_rule_test:
      - {alertname: OncedCallsUndecided, eval_time: 4m, exp_alerts: []}
      - alertname: OncedCallsUndecided
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: critical, job: onced}
            exp_annotations: {summary: "The cluster does not decide on calls in time."}

  - name: one failed request, then a revoked token
    interval: 1m
    input_series:
      - {series: 'onced_unavailable_total{job="onced-gateway", instance="g1"}', values: 0 1x9 10+5x9}
    alert_rule_test:
      - {alertname: OncedGatewayCannotReserve, eval_time: 4m, exp_alerts: []}
      - alertname: OncedGatewayCannotReserve
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: critical, job: onced-gateway, instance: g1}
            exp_annotations: {summary: "g1 cannot use the cluster, and protected requests fail."}

  - name: the free space falls below twice the minimum
    interval: 1m
    input_series:
      - {series: 'onced_disk_free_bytes{job="onced", instance="n1"}', values: 200x9 199x9}
      - {series: 'onced_disk_floor_bytes{job="onced", instance="n1"}', values: 100x19}
    alert_rule_test:
      - {alertname: OncedDiskAlmostFull, eval_time: 14m, exp_alerts: []}
      - alertname: OncedDiskAlmostFull
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: critical, job: onced, instance: n1}
            exp_annotations: {summary: "The disk of n1 is almost full."}

  - name: a restart of a node, then a crash
    interval: 1m
    input_series:
      - {series: 'up{job="onced", instance="n1"}', values: 1 0 1 0 0}
      - {series: 'up{job="other", instance="n1"}', values: 0x4}
    alert_rule_test:
      - {alertname: OncedNodeDown, eval_time: 1m, exp_alerts: []}
      - alertname: OncedNodeDown
        eval_time: 4m
        exp_alerts:
          - exp_labels: {severity: warning, job: onced, instance: n1}
            exp_annotations: {summary: "n1 does not respond."}

  - name: a pod disappears
    interval: 1m
    input_series:
      - {series: 'onced_voters{job="onced", instance="n1"}', values: 3x20}
      - {series: 'up{job="onced", instance="n1"}', values: 1x20}
      - {series: 'up{job="onced", instance="n2"}', values: 1x20}
      - {series: 'up{job="onced", instance="n3"}', values: 1x9 stale}
    alert_rule_test:
      - {alertname: OncedNodeMissing, eval_time: 14m, exp_alerts: []}
      - alertname: OncedNodeMissing
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: onced}
            exp_annotations: {summary: "The cluster has more voters than Prometheus has targets."}

  - name: a member is removed and not replaced
    interval: 1m
    input_series:
      - {series: 'onced_voters{job="onced", instance="n1"}', values: 3x39 2x40}
    alert_rule_test:
      - {alertname: OncedTooFewVoters, eval_time: 60m, exp_alerts: []}
      - alertname: OncedTooFewVoters
        eval_time: 70m
        exp_alerts:
          - exp_labels: {severity: warning, job: onced}
            exp_annotations: {summary: "The cluster has fewer than three voters, and stops if one of them fails."}

  - name: nobody joins the first node after a restore
    interval: 1m
    input_series:
      - {series: 'onced_voters{job="onced", instance="n1"}', values: 1x40}
    alert_rule_test:
      - alertname: OncedTooFewVoters
        eval_time: 40m
        exp_alerts:
          - exp_labels: {severity: warning, job: onced}
            exp_annotations: {summary: "The cluster has fewer than three voters, and stops if one of them fails."}

  - name: a node starts, and later falls behind
    interval: 1m
    input_series:
      - {series: 'onced_ready{job="onced", instance="n1"}', values: 0 0 1 1 1 0 0 0}
    alert_rule_test:
      - {alertname: OncedNodeNotReady, eval_time: 1m, exp_alerts: []}
      - {alertname: OncedNodeNotReady, eval_time: 4m, exp_alerts: []}
      - alertname: OncedNodeNotReady
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: warning, job: onced, instance: n1}
            exp_annotations: {summary: "n1 is not ready."}

  - name: a restart of a gateway, then a crash
    interval: 1m
    input_series:
      - {series: 'up{job="onced-gateway", instance="g1"}', values: 1 0 1 0 0}
      - {series: 'up{job="onced", instance="n1"}', values: 0x4}
    alert_rule_test:
      - {alertname: OncedGatewayDown, eval_time: 1m, exp_alerts: []}
      - alertname: OncedGatewayDown
        eval_time: 4m
        exp_alerts:
          - exp_labels: {severity: warning, job: onced-gateway, instance: g1}
            exp_annotations: {summary: "The gateway g1 does not respond."}

  - name: slow clients, then a slow service
    interval: 1m
    input_series:
      - {series: 'onced_gateway_overloaded_total{job="onced", instance="n1", reason="slow_body"}', values: 0+1x20}
      - {series: 'onced_gateway_overloaded_total{job="onced", instance="n1", reason="max_concurrent"}', values: 1x10 2+1x9}
    alert_rule_test:
      - {alertname: OncedGatewayOverloaded, eval_time: 10m, exp_alerts: []}
      - alertname: OncedGatewayOverloaded
        eval_time: 17m
        exp_alerts:
          - exp_labels: {severity: warning, job: onced, instance: n1, reason: max_concurrent}
            exp_annotations: {summary: "n1 refuses requests because of max_concurrent."}

  - name: a short outage of the service, then a long one
    interval: 1m
    input_series:
      - {series: 'onced_gateway_overloaded_total{instance="g1", route="POST /charge", reason="breaker"}', values: 1 500x9 600+100x9}
    alert_rule_test:
      - {alertname: OncedBreakerOpen, eval_time: 4m, exp_alerts: []}
      - {alertname: OncedGatewayOverloaded, eval_time: 19m, exp_alerts: []}
      - alertname: OncedBreakerOpen
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, instance: g1, route: POST /charge, reason: breaker}
            exp_annotations: {summary: "g1 refuses new keys of POST /charge, because the service is in trouble."}

  - name: two nodes report a key until it is settled
    interval: 1m
    input_series:
      - {series: 'onced_unknown_oldest_seconds{job="onced", instance="n1", route="POST /charge"}', values: 0+60x6 stale}
      - {series: 'onced_unknown_oldest_seconds{job="onced", instance="n2", route="POST /charge"}', values: 0+60x6 stale}
    alert_rule_test:
      - {alertname: OncedOutcomesUnknown, eval_time: 5m, exp_alerts: []}
      - alertname: OncedOutcomesUnknown
        eval_time: 6m
        exp_alerts:
          - exp_labels: {severity: warning, job: onced, route: POST /charge}
            exp_annotations: {summary: "Operations of POST /charge may have happened, and someone must check."}
      - {alertname: OncedOutcomesUnknown, eval_time: 7m, exp_alerts: []}

  - name: an order is unconfirmed until an operator checks it
    interval: 1m
    input_series:
      - {series: 'onced_unconfirmed_orders{job="onced", instance="n1"}', values: 0 1 0}
    alert_rule_test:
      - alertname: OncedOrdersUnconfirmed
        eval_time: 1m
        exp_alerts:
          - exp_labels: {severity: warning, job: onced}
            exp_annotations: {summary: "Orders are paid, but their handler was interrupted."}
      - {alertname: OncedOrdersUnconfirmed, eval_time: 2m, exp_alerts: []}

  - name: the first and the second failed lookup
    interval: 1m
    input_series:
      - {series: 'onced_gateway_probes_total{job="onced", instance="n1", route="POST /charge", result="found"}', values: 1+1x30}
      - {series: 'onced_gateway_probes_total{job="onced", instance="n1", route="POST /charge", result="failed"}', values: _ _ 1x20 2}
    alert_rule_test:
      - {alertname: OncedLookupsFail, eval_time: 1m, exp_alerts: []}
      - alertname: OncedLookupsFail
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: warning, job: onced, instance: n1, route: POST /charge, result: failed}
            exp_annotations: {summary: "Lookups of POST /charge do not settle outcomes."}
      - {alertname: OncedLookupsFail, eval_time: 20m, exp_alerts: []}
      - alertname: OncedLookupsFail
        eval_time: 23m
        exp_alerts:
          - exp_labels: {severity: warning, job: onced, instance: n1, route: POST /charge, result: failed}
            exp_annotations: {summary: "Lookups of POST /charge do not settle outcomes."}

  - name: the first and the second differing replay
    interval: 1m
    input_series:
      - {series: 'onced_gateway_differing_replays_total{job="onced", instance="n1", route="POST /hook"}', values: _ _ 1x20 2}
    alert_rule_test:
      - {alertname: OncedReplaysDiffer, eval_time: 1m, exp_alerts: []}
      - alertname: OncedReplaysDiffer
        eval_time: 2m
        exp_alerts: &differing
          - exp_labels: {severity: warning, job: onced, instance: n1, route: POST /hook}
            exp_annotations: {summary: "Requests of POST /hook did not run, although they differ from the first one with their key."}
      - {alertname: OncedReplaysDiffer, eval_time: 20m, exp_alerts: []}
      - {alertname: OncedReplaysDiffer, eval_time: 23m, exp_alerts: *differing}

  - name: the first and the second lost response
    interval: 1m
    input_series:
      - {series: 'onced_gateway_blobs_total{job="onced", instance="n1", event="kept"}', values: 1+1x30}
      - {series: 'onced_gateway_blobs_total{job="onced", instance="n1", event="not_kept"}', values: _ _ 1x20 2}
    alert_rule_test:
      - {alertname: OncedResponsesLost, eval_time: 1m, exp_alerts: []}
      - alertname: OncedResponsesLost
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: warning, job: onced, instance: n1, event: not_kept}
            exp_annotations: {summary: "Large responses cannot be stored or replayed."}
      - {alertname: OncedResponsesLost, eval_time: 20m, exp_alerts: []}
      - alertname: OncedResponsesLost
        eval_time: 23m
        exp_alerts:
          - exp_labels: {severity: warning, job: onced, instance: n1, event: not_kept}
            exp_annotations: {summary: "Large responses cannot be stored or replayed."}

  - name: 5 percent of the writes are slow, then half of them
    interval: 1m
    input_series:
      - {series: 'onced_write_duration_seconds_bucket{job="onced", instance="n1", le="0.2"}', values: 0+95x20 1950+50x19}
      - {series: 'onced_write_duration_seconds_bucket{job="onced", instance="n1", le="0.4"}', values: 0+100x40}
      - {series: 'onced_write_duration_seconds_bucket{job="onced", instance="n1", le="+Inf"}', values: 0+100x40}
    alert_rule_test:
      - {alertname: OncedWritesSlow, eval_time: 20m, exp_alerts: []}
      - alertname: OncedWritesSlow
        eval_time: 35m
        exp_alerts:
          - exp_labels: {severity: warning, job: onced}
            exp_annotations: {summary: "One write in ten takes longer than 200 ms."}

  - name: a rolling restart, then another election
    interval: 1m
    input_series:
      - {series: 'onced_term{job="onced", instance="n1"}', values: 2 3 0 3 4 5 5 6}
    alert_rule_test:
      - {alertname: OncedElectionsRepeat, eval_time: 6m, exp_alerts: []}
      - alertname: OncedElectionsRepeat
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: warning, job: onced}
            exp_annotations: {summary: "The cluster elects new leaders repeatedly."}

  - name: a disk that is full after 40 hours
    interval: 1m
    input_series:
      - {series: 'onced_disk_free_bytes{job="onced", instance="n1"}', values: 2500-1x1100}
      - {series: 'onced_disk_floor_bytes{job="onced", instance="n1"}', values: 100x1100}
    alert_rule_test:
      - {alertname: OncedDiskFillsUp, eval_time: 15h, exp_alerts: []}
      - alertname: OncedDiskFillsUp
        eval_time: 18h
        exp_alerts:
          - exp_labels: {severity: warning, job: onced, instance: n1}
            exp_annotations: {summary: "The disk of n1 will be full within a day."}

  - name: one node has a recent backup, until that is old too
    interval: 1m
    input_series:
      - {series: 'onced_backup_age_seconds{job="onced", instance="n1"}', values: 0+60x140}
      - {series: 'onced_backup_age_seconds{job="onced", instance="n2"}', values: 90000+60x140}
      - {series: 'onced_backup_interval_seconds{job="onced", instance="n1"}', values: 3600x140}
    alert_rule_test:
      - {alertname: OncedBackupOld, eval_time: 125m, exp_alerts: []}
      - alertname: OncedBackupOld
        eval_time: 135m
        exp_alerts:
          - exp_labels: {severity: warning, job: onced}
            exp_annotations: {summary: "The newest backup is older than twice the backup interval."}

  - name: one backup fails
    interval: 1m
    input_series:
      - {series: 'onced_backup_failures_total{job="onced", instance="n1"}', values: 0x4 1x70}
    alert_rule_test:
      - {alertname: OncedBackupsFail, eval_time: 4m, exp_alerts: []}
      - alertname: OncedBackupsFail
        eval_time: 5m
        exp_alerts:
          - exp_labels: {severity: warning, job: onced, instance: n1}
            exp_annotations: {summary: "A scheduled backup failed on n1."}
      - {alertname: OncedBackupsFail, eval_time: 70m, exp_alerts: []}

  - name: a certificate for a year has 14 days left after 10 minutes
    interval: 1m
    input_series:
      - {series: 'onced_certificate_expiry_timestamp_seconds{job="onced", instance="n1", setting="http_tls_cert"}', values: 1210200x20}
      - {series: 'onced_certificate_issue_timestamp_seconds{job="onced", instance="n1", setting="http_tls_cert"}', values: -30000000x20}
    alert_rule_test:
      - {alertname: OncedCertificateExpires, eval_time: 10m, exp_alerts: []}
      - alertname: OncedCertificateExpires
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: warning, job: onced, instance: n1, setting: http_tls_cert}
            exp_annotations: {summary: "The certificate in http_tls_cert of n1 expires soon or has expired."}

  - name: a certificate for an hour
    interval: 1m
    input_series:
      - {series: 'onced_certificate_expiry_timestamp_seconds{job="onced", instance="n1", setting="http_tls_cert"}', values: 3600x70}
      - {series: 'onced_certificate_issue_timestamp_seconds{job="onced", instance="n1", setting="http_tls_cert"}', values: 0x70}
    alert_rule_test:
      - {alertname: OncedCertificateExpires, eval_time: 45m, exp_alerts: []}
      - alertname: OncedCertificateExpires
        eval_time: 46m
        exp_alerts:
          - exp_labels: {severity: warning, job: onced, instance: n1, setting: http_tls_cert}
            exp_annotations: {summary: "The certificate in http_tls_cert of n1 expires soon or has expired."}
      - alertname: OncedCertificateExpires
        eval_time: 70m
        exp_alerts:
          - exp_labels: {severity: warning, job: onced, instance: n1, setting: http_tls_cert}
            exp_annotations: {summary: "The certificate in http_tls_cert of n1 expires soon or has expired."}

  - name: the feature level rises after 25 hours
    interval: 1m
    input_series:
      - {series: 'onced_feature_level_supported{job="onced", instance="n1"}', values: 3x1510}
      - {series: 'onced_feature_level{job="onced", instance="n1"}', values: 2x1500 3x9}
    alert_rule_test:
      - {alertname: OncedUpgradeUnfinished, eval_time: 23h, exp_alerts: []}
      - alertname: OncedUpgradeUnfinished
        eval_time: 25h
        exp_alerts:
          - exp_labels: {severity: warning, job: onced}
            exp_annotations: {summary: "An upgrade began more than a day ago and is not finished."}
      - {alertname: OncedUpgradeUnfinished, eval_time: 25h5m, exp_alerts: []}

  - name: the last node is upgraded after 25 hours
    interval: 1m
    input_series:
      - {series: 'onced_build_info{job="onced", instance="n1", version="v1.1.0"}', values: 1x1510}
      - {series: 'onced_build_info{job="onced", instance="n2", version="v1.0.0"}', values: 1x1500 stale}
      - {series: 'onced_build_info{job="onced", instance="n2", version="v1.1.0"}', values: _x1501 1x9}
    alert_rule_test:
      - {alertname: OncedUpgradeUnfinished, eval_time: 23h, exp_alerts: []}
      - alertname: OncedUpgradeUnfinished
        eval_time: 25h
        exp_alerts:
          - exp_labels: {severity: warning, job: onced}
            exp_annotations: {summary: "An upgrade began more than a day ago and is not finished."}
      - {alertname: OncedUpgradeUnfinished, eval_time: 25h5m, exp_alerts: []}

  - name: a refused reload, then an accepted change that one gateway misses
    interval: 1m
    input_series:
      - {series: 'onced_refused_routes{job="onced", instance="n1", refused="reload"}', values: 1x14 0x9}
      - {series: 'onced_refused_routes{job="onced", instance="n1", refused="requests"}', values: 0x14 1x4 0x4}
      - {series: 'onced_gap_open{job="onced", instance="n1"}', values: 0x14 1x9}
      - {series: 'onced_gap_open{job="onced", instance="n2"}', values: 0x14 1x9}
    alert_rule_test:
      - {alertname: OncedReloadRefused, eval_time: 9m, exp_alerts: []}
      - alertname: OncedReloadRefused
        eval_time: 14m
        exp_alerts:
          - exp_labels: {severity: warning, job: onced}
            exp_annotations: {summary: "A gateway keeps its old settings, because the new ones would hide live keys."}
      - {alertname: OncedRouteRefused, eval_time: 16m, exp_alerts: []}
      - alertname: OncedRouteRefused
        eval_time: 18m
        exp_alerts:
          - exp_labels: {severity: critical, job: onced}
            exp_annotations: {summary: "A route responds with 503, because its settings would hide live keys."}
      - {alertname: OncedGapOpen, eval_time: 14m, exp_alerts: []}
      - alertname: OncedGapOpen
        eval_time: 15m
        exp_alerts:
          - exp_labels: {severity: warning, job: onced}
            exp_annotations: {summary: "Operations may have run that the cluster has no record of."}

  - name: one gateway did not get the guard of a route
    interval: 1m
    input_series:
      - {series: 'onced_unguarded_routes{job="onced", instance="n1"}', values: 0x4 1x9}
      - {series: 'onced_unguarded_routes{job="other", instance="n1"}', values: 0x13}
      - {series: 'onced_finding{job="other", instance="n1", kind="old_gateway"}', values: 0x4 1x9}
    alert_rule_test:
      - {alertname: OncedRouteUnguarded, eval_time: 6m, exp_alerts: []}
      - alertname: OncedRouteUnguarded
        eval_time: 8m
        exp_alerts:
          - exp_labels: {severity: critical, job: other}
            exp_annotations: {summary: "Some gateways run a route without its guard."}
          - exp_labels: {severity: critical, job: onced}
            exp_annotations: {summary: "Some gateways run a route without its guard."}

  - name: notifications fail after ten minutes, and one node of a cluster sends none
    interval: 1m
    input_series:
      - {series: 'onced_finding{instance="n1", kind="notifications"}', values: 0x9 1x9}
      - {series: 'onced_notifications_enabled{namespace="a", instance="n1"}', values: 1x20}
      - {series: 'onced_notifications_enabled{namespace="a", instance="n2"}', values: 0x20}
      - {series: 'onced_notifications_enabled{namespace="b", instance="n3"}', values: 0x20}
    alert_rule_test:
      - {alertname: OncedNotificationsFailing, eval_time: 12m, exp_alerts: []}
      - alertname: OncedNotificationsFailing
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, instance: n1, kind: notifications}
            exp_annotations: {summary: "n1 cannot deliver notifications about unknown outcomes."}
      - {alertname: OncedNotificationsOff, eval_time: 10m, exp_alerts: []}
      - alertname: OncedNotificationsOff
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, namespace: a, instance: n2}
            exp_annotations: {summary: "n2 has no notify_url, but other nodes have one."}

  - name: findings that begin after ten minutes
    interval: 1m
    input_series:
      - {series: 'onced_finding{instance="n1", kind="lost_entries"}', values: 0x9 1x9}
      - {series: 'onced_finding{instance="n1", kind="tables_differ"}', values: 0x9 1x9}
      - {series: 'onced_finding{instance="n1", kind="copied_node"}', values: 0x9 1x9}
      - {series: 'onced_finding{instance="n1", kind="slow_disk"}', values: 0x9 1x9}
      - {series: 'onced_finding{instance="n1", kind="disks_full"}', values: 0x9 1x9}
      - {series: 'onced_finding{instance="n1", kind="catch_up"}', values: 0x9 1x9}
      - {series: 'onced_finding{instance="n1", kind="moved_node"}', values: 0x9 1x9}
      - {series: 'onced_finding{instance="n1", kind="suspended_tokens"}', values: 0x9 1x9}
      - {series: 'onced_finding{instance="n1", kind="missing_key"}', values: 0x9 1x9}
      - {series: 'onced_finding{instance="n1", kind="encryption"}', values: 0x9 1x9}
      - {series: 'onced_finding{instance="n1", kind="old_bytes"}', values: 0x9 1x9}
      - {series: 'onced_finding{instance="n1", kind="authorize"}', values: 0x9 1x9}
      - {series: 'onced_finding{instance="n1", kind="jwt_keys"}', values: 0x9 1x9}
      - {series: 'onced_finding{instance="n1", kind="node_certificate"}', values: 0x9 1x9}
      - {series: 'onced_finding{instance="n1", kind="node_list"}', values: 0x9 1x9}
      - {series: 'onced_finding{instance="n1", kind="reload_failed"}', values: 0x9 1x9}
      - {series: 'onced_finding{instance="n1", kind="stray_node"}', values: 0x9 1x9}
      - {series: 'onced_finding{instance="n1", kind="refused_service"}', values: 0x9 1x9}
    alert_rule_test:
      - {alertname: OncedServiceRefused, eval_time: 9m, exp_alerts: []}
      - alertname: OncedServiceRefused
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, instance: n1, kind: refused_service}
            exp_annotations: {summary: "n1 reports that the nodes keep refusing a service."}
      - {alertname: OncedKeysLost, eval_time: 9m, exp_alerts: []}
      - alertname: OncedKeysLost
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: critical, instance: n1, kind: lost_entries}
            exp_annotations: {summary: "n1 has keys that its cluster has lost."}
      - {alertname: OncedNodeCopied, eval_time: 9m, exp_alerts: []}
      - alertname: OncedNodeCopied
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: critical, instance: n1, kind: copied_node}
            exp_annotations: {summary: "n1 reports two processes with one identity."}
      - {alertname: OncedTablesDiffer, eval_time: 9m, exp_alerts: []}
      - alertname: OncedTablesDiffer
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, instance: n1, kind: tables_differ}
            exp_annotations: {summary: "n1 reports that the nodes' tables have differed."}
      - {alertname: OncedDisksFull, eval_time: 9m, exp_alerts: []}
      - alertname: OncedDisksFull
        eval_time: 10m
        exp_alerts:
          - exp_labels: {severity: critical, instance: n1, kind: disks_full}
            exp_annotations: {summary: "n1 refuses new keys."}
      - {alertname: OncedDiskSlow, eval_time: 9m, exp_alerts: []}
      - alertname: OncedDiskSlow
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, instance: n1, kind: slow_disk}
            exp_annotations: {summary: "The disk of n1 is slow, or the node lacks CPU time."}
      - {alertname: OncedNodeCannotCatchUp, eval_time: 9m, exp_alerts: []}
      - alertname: OncedNodeCannotCatchUp
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, instance: n1, kind: catch_up}
            exp_annotations: {summary: "n1 cannot bring a member up to date."}
      - {alertname: OncedNodeMoved, eval_time: 9m, exp_alerts: []}
      - alertname: OncedNodeMoved
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, instance: n1, kind: moved_node}
            exp_annotations: {summary: "n1 reports a member at the wrong address."}
      - {alertname: OncedTokensSuspended, eval_time: 9m, exp_alerts: []}
      - alertname: OncedTokensSuspended
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, instance: n1, kind: suspended_tokens}
            exp_annotations: {summary: "n1 refuses tokens that nobody has confirmed after a restore."}
      - {alertname: OncedEncryptionKeyMissing, eval_time: 9m, exp_alerts: []}
      - alertname: OncedEncryptionKeyMissing
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: critical, instance: n1, kind: missing_key}
            exp_annotations: {summary: "n1 needs an encryption key that is no longer in its key file."}
      - {alertname: OncedEncryptionKeysDiffer, eval_time: 9m, exp_alerts: []}
      - alertname: OncedEncryptionKeysDiffer
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, instance: n1, kind: encryption}
            exp_annotations: {summary: "n1 reports that the members have different encryption keys."}
      - {alertname: OncedOldBytesRemain, eval_time: 9m, exp_alerts: []}
      - alertname: OncedOldBytesRemain
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, instance: n1, kind: old_bytes}
            exp_annotations: {summary: "n1 cannot remove old data from its files."}
      - {alertname: OncedAuthorizeFailing, eval_time: 9m, exp_alerts: []}
      - alertname: OncedAuthorizeFailing
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: critical, instance: n1, kind: authorize}
            exp_annotations: {summary: "n1 cannot find out who its callers are."}
      - {alertname: OncedJWTKeys, eval_time: 9m, exp_alerts: []}
      - alertname: OncedJWTKeys
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, instance: n1, kind: jwt_keys}
            exp_annotations: {summary: "n1 cannot fetch the keys of the identity provider."}
      - {alertname: OncedGatewayRejectsCertificate, eval_time: 9m, exp_alerts: []}
      - alertname: OncedGatewayRejectsCertificate
        eval_time: 11m
        exp_alerts:
          - exp_labels: {severity: critical, instance: n1, kind: node_certificate}
            exp_annotations: {summary: "n1 cannot open new connections to a node."}
      - {alertname: OncedGatewayNodeList, eval_time: 9m, exp_alerts: []}
      - alertname: OncedGatewayNodeList
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, instance: n1, kind: node_list}
            exp_annotations: {summary: "The list of nodes of n1 does not match its cluster."}
      - {alertname: OncedReloadFailed, eval_time: 9m, exp_alerts: []}
      - alertname: OncedReloadFailed
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: warning, instance: n1, kind: reload_failed}
            exp_annotations: {summary: "n1 could not reload its settings, tokens, or certificates."}
      - {alertname: OncedNodeStray, eval_time: 9m, exp_alerts: []}
      - alertname: OncedNodeStray
        eval_time: 16m
        exp_alerts:
          - exp_labels: {severity: critical, instance: n1, kind: stray_node}
            exp_annotations: {summary: "n1 has formed a cluster of its own."}
