# Alerts for Prometheus. One scrape job per pool: `job` tells pools apart in every expression.
# Scrape at least once a minute.
# Every member's /metrics speaks of its peers, too: a standby that is scraped alone raises these.
# Checked by `promtool check rules`, proved by hadelect.rules.test.yml (`promtool test rules`).
groups:
  - name: hadelect
    rules:
      - alert: HadelectNoLeader
        expr: max by (job) (hadelect_leaders_seen) == 0
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: no head node leads, no scheduler runs"
          description: "`hadelect explain` on any member says what holds the election back."

      - alert: HadelectTwoLeaders
        # The members are scraped one after the other: during a handover, the old leader's last sample
        # stays beside the new one's first. So both must have led a minute ago, too.
        expr: >-
          max by (job) (hadelect_leaders_seen) > 1
          or sum by (job) (hadelect_is_leader == 1 and hadelect_is_leader offset 1m == 1) > 1
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: {{ $value }} members say that they lead"
          description: "In mode none, a split network does this; `hadelect status` names them."

      - alert: HadelectBlind
        # A metric that only HAD has: a replication daemon may live on beside a dead HAD.
        expr: >-
          absent(hadelect_is_leader)
          or (max by (job) (last_over_time(hadelect_is_leader[1d])) unless max by (job) (hadelect_is_leader))
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: "no HAD of {{ or $labels.job \"any pool\" }} answers a scrape"
          description: "Either all are down, or HAD_HTTP_ADDRESS is not reachable from Prometheus."

      - alert: HadelectControlleeDown
        expr: >-
          max by (job) (hadelect_controllee_up) == 0
          and max by (job) (hadelect_peer_controllee_up) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: the scheduler does not run anywhere"
          description: "`hadelect explain` on the leader says what became of it."

      - alert: HadelectStopFailed
        expr: >-
          max by (job) (hadelect_stop_failed) == 1
          or max by (job) (hadelect_peer_stop_failed) == 1
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: a scheduler cannot be killed (stop_failed), so nobody else may start"
          description: "Usually a hung file server: repair it, or `hadelect handover --force --reason …`."

      - alert: HadelectForeignScheduler
        expr: max by (job, instance) (hadelect_foreign_controllee) == 1
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: a scheduler runs on {{ $labels.instance }} that hadelect did not start"
          description: "Two may run at once. Stop it there and disable its own service; `hadelect status` has its pid."

      - alert: HadelectDegraded
        expr: max by (job) (hadelect_pool_status) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the pool is degraded, and users may not be served"
          description: "`hadelect status` names the cause, and a command that helps."

      - alert: HadelectPeerDown
        expr: max by (job, peer) (hadelect_peer_up) == 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: nobody hears {{ $labels.peer }}"
          description: "Its machine, its HAD or its network is down."

      - alert: HadelectLinkDown
        expr: >-
          min by (job, peer) (hadelect_peer_up) == 0
          and max by (job, peer) (hadelect_peer_up) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: some members hear {{ $labels.peer }}, others do not"
          description: "A link is broken, perhaps one way only: compare `hears` in `hadelect status --format json`."

      - alert: HadelectRedundancyLost
        expr: min by (job) (hadelect_redundancy) < 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: one more failure and nobody leads"
          description: "`hadelect status` says which member is missing, unfit or drained."

      - alert: HadelectFlapping
        # Planned moves do not count. `increase` makes 3 into 3.1: compare with whole numbers by >=.
        expr: sum by (job) (increase(hadelect_role_transitions_total{to="LEADER", cause!="handover"}[1h])) >= 4
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the leader failed {{ $value | printf \"%.0f\" }} times in an hour"
          description: "`hadelect history --pool --since 1h` gives the cause of each."

      - alert: HadelectControlleeRestarts
        expr: sum by (job) (increase(hadelect_controllee_restarts_total[15m])) >= 2
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the scheduler was restarted on the spot again and again"
          description: "Its own words are in the leader's log; at HAD_RESTART_LIMIT the leader hands over."

      - alert: HadelectCheckFailing
        expr: sum by (job) (increase(hadelect_controllee_check_failures_total[5m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the health probe of the scheduler fails"
          description: "After _CHECK_FAILURES in a row it counts as failed."

      - alert: HadelectHookFailing
        expr: sum by (job, hook) (increase(hadelect_hook_failures_total[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the hook {{ $labels.hook }} fails"
          description: "The log has its exit code and its words."

      - alert: HadelectConfigDrift
        expr: max by (job, peer) (hadelect_config_mismatch) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the configuration of {{ $labels.peer }} differs"
          description: "Compare what `hadelect check config --format json` says there and on another member; then `hadelect reload`."

      - alert: HadelectReloadFailed
        expr: max by (job, instance) (hadelect_config_reload_failed) == 1
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the last reload was refused, the old configuration goes on"
          description: "`hadelect check config` there says why."

      - alert: HadelectPausedTooLong
        expr: max by (job, holder, because) (hadelect_paused_until_timestamp_seconds)
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the pool has been paused or disabled for an hour"
          description: >-
            {{ $labels.holder }} keeps the scheduler{{ if lt $value 1e12 }} until {{ $value | humanizeTimestamp }}{{ end }}:
            {{ $labels.because }}. `hadelect resume` or `enable` ends it.

      - alert: HadelectLoopStalled
        expr: histogram_quantile(0.99, sum by (job, instance, le) (rate(hadelect_loop_lag_seconds_bucket[5m]))) > 0.5
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the member is woken late; its machine is too busy"
          description: "Busy is not dead, but a machine this busy may cost it the lease."

      - alert: HadelectReplicaProblem
        expr: >-
          max by (job, instance) (hadelect_replica_problem) == 1
          or max by (job, peer) (hadelect_peer_replica_problem) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: no scheduler should be started on the state of {{ or $labels.peer $labels.instance }}"
          description: "`hadelect status` says why: most often, hadelect-replication does not run there."

      - alert: HadelectReplicaBehind
        expr: >-
          max by (job, instance) (hadelect_replica_lag_seconds) > 60
          or max by (job, peer) (hadelect_peer_replica_lag_seconds) > 60
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: a failover to {{ or $labels.peer $labels.instance }} now would lose {{ if ge $value 31536000.0 }}an unknown amount{{ else }}{{ $value | humanizeDuration }}{{ end }} of changes"
          description: "`hadelect state list` there shows what it waits for."

      - alert: HadelectReplicationCut
        expr: max by (job, instance, peer) (hadelect_peer_replica_unreachable) == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the replication daemons of {{ $labels.instance }} and {{ $labels.peer }} cannot talk"
          description: "Nothing can be handed over between these two; `hadelect status` gives the cause."

      - alert: HadelectReplicaAside
        # 0.2.0 and earlier do not say which copies alarm: there, all do.
        expr: max by (job, instance) (hadelect_replica_asides_alarming or hadelect_replica_asides) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: saved copies of the state may hold lost changes: {{ $value }}"
          description: "`hadelect state list` names them; `hadelect state restore` brings one back, `hadelect state forget` deletes it."

      - alert: HadelectReplicaWarning
        expr: >-
          max by (job, instance) (hadelect_replica_warnings) > 0
          or max by (job, peer) (hadelect_peer_replica_warnings) > 0
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the replicated state of {{ or $labels.peer $labels.instance }} needs attention"
          description: "`hadelect status` says what is wrong, and what to do."

      - alert: HadelectCertificateExpires
        expr: hadelect_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: HAD_TLS_CERT expires in {{ $value | humanizeDuration }}"
          description: "Members without a valid certificate refuse each other."
