# Alerts for Prometheus. One scrape job per pool: `job` tells pools apart in every expression.
# Scrape at least once a minute.
# Every member's /metrics speaks of its peers, too: a standby that is scraped alone raises these.
# Checked by `promtool check rules`, proved by hadelect.rules.test.yml (`promtool test rules`).
#
# A description that advises a command begins by setting $h to `hadelect`, or to
# `hadelect --pool-name NAME`. Members before 0.5.0 export neither hadelect_member_info nor
# hadelect_fault nor hadelect_users_served, so no alert may need these.
groups:
  - name: hadelect
    rules:
      # A drained head node, also while it is off. Whoever still hears it knows best.
      - record: hadelect:drained_peer
        expr: >-
          max by (job, peer) (
            hadelect_peer_drained == 1
            or label_replace(hadelect_fault{name="drained"}, "peer", "$1", "member", "(.+)")
          )
          unless on (job, peer) (hadelect_peer_drained == 0 and hadelect_peer_up == 1)

      # What the peers call a scraped member, so that one fault does not alert under two names.
      - record: hadelect:scraped_peer
        expr: >-
          max by (job, instance, peer) (label_replace(hadelect_member_info, "peer", "$1", "member", "(.+)"))

      - alert: HadelectUsersNotServed
        # A member that is cut off finds no leader, and so no service. Those that see a leader decide.
        expr: >-
          (
            max by (job) (hadelect_users_served and on (job, instance) hadelect_leaders_seen > 0)
            or max by (job) ({__name__=~"hadelect_(users_served|controllee_up|peer_controllee_up)"})
          ) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: users are not served"
          description: >-
            {{ $h := "hadelect" }}{{ range printf "hadelect_member_info{job=%q}" $labels.job | query }}{{ $h = .Labels.command }}{{ end -}}
            `{{ $h }} status` names the cause.
            {{- range printf "max by (name) (hadelect_fault{job=%q, effect='outage'})" $labels.job | query | sortByLabel "name" }}
            See `{{ $h }} help {{ .Labels.name }}`.{{ end }}

      - alert: HadelectNoLeader
        expr: max by (job) (hadelect_leaders_seen) == 0
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: no head node leads, no scheduler runs"
          description: >-
            {{ $h := "hadelect" }}{{ range printf "hadelect_member_info{job=%q}" $labels.job | query }}{{ $h = .Labels.command }}{{ end -}}
            `{{ $h }} explain` on any member says what holds the election back.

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
          description: >-
            {{ $h := "hadelect" }}{{ range printf "hadelect_member_info{job=%q}" $labels.job | query }}{{ $h = .Labels.command }}{{ end -}}
            In mode none, a split network does this. Repair it; `{{ $h }} leader` on each head node shows who leads there.

      - alert: HadelectSplitBrain
        # Members before 0.5.0 have no note, but count each time that two leaders meet.
        expr: >-
          max by (job) (hadelect_fault{name="split_brain_ended"})
          or max by (job) (increase(hadelect_split_brain_total[1d]) > 0 unless on (job) hadelect_users_served)
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: two schedulers have run at once within the last day"
          description: >-
            {{ $h := "hadelect" }}{{ range printf "hadelect_member_info{job=%q}" $labels.job | query }}{{ $h = .Labels.command }}{{ end -}}
            `{{ $h }} history --moves` shows when. See `{{ $h }} help split_brain_ended`.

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
          description: >-
            {{ $h := "hadelect" }}{{ range printf "hadelect_member_info{job=%q}" $labels.job | query }}{{ $h = .Labels.command }}{{ end -}}
            `{{ $h }} explain` on the leader says what became of it.

      - alert: HadelectStopFailed
        expr: >-
          max by (job) (hadelect_stop_failed) == 1
          or max by (job) (hadelect_peer_stop_failed) == 1
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: a scheduler cannot be killed (stop_failed), so nobody else may start"
          description: >-
            {{ $h := "hadelect" }}{{ range printf "hadelect_member_info{job=%q}" $labels.job | query }}{{ $h = .Labels.command }}{{ end -}}
            Usually a hung file server: repair it, or `{{ $h }} handover --force --reason …`.

      - alert: HadelectForeignScheduler
        expr: max by (job, instance) (hadelect_foreign_controllee) == 1
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: a scheduler runs on {{ $labels.instance }} that hadelect did not start"
          description: >-
            {{ $h := "hadelect" }}{{ range printf "hadelect_member_info{job=%q}" $labels.job | query }}{{ $h = .Labels.command }}{{ end -}}
            Two may run at once. Stop it there and disable its own service; `{{ $h }} status` has its pid.

      - alert: HadelectDegraded
        # One alert for each fault, except:
        # 1. an outage, and other faults that always have an alert of their own;
        # 2. a foreign scheduler and a fault of a copy, if their own alerts have noticed them;
        # 3. why a drained head node could not take over, unless that endangers the pool.
        # Members before 0.5.0 tell only the exit code of `status`.
        expr: >-
          max by (job, name, member) (
            hadelect_fault{
              severity=~"degraded|critical", effect!="outage",
              name!~"two_leaders|leader_out_of_reach|unreachable|stop_failed|replication_cut|drained|paused|disabled"
            }
            unless (hadelect_fault{name="foreign_scheduler"} and on (job, member) (
              hadelect_member_info and on (job, instance) hadelect_foreign_controllee == 1
            ))
            unless (
              hadelect_fault{name=~"replication_down|copy_unusable|copy_too_old|copy_not_updated|state_missing"}
              and on (job, member) (
                label_replace(hadelect_peer_replica_problem == 1 or hadelect_peer_replica_lag_seconds > 60, "member", "$1", "peer", "(.+)")
                or hadelect_member_info and on (job, instance) (hadelect_replica_problem == 1 or hadelect_replica_lag_seconds > 60)
              )
            )
            unless (
              hadelect_fault{name=~"copy_warning|saved_copy_alarm|last_writes_missing|other_disk|room_short|files_unreadable|detached_file|writes_unsaved|stranger_writes|bind_mount|state_shared|state_path|state_elsewhere|state_crowded|accounts_differ|too_few_watches"}
              and on (job, member) (
                label_replace(hadelect_peer_replica_warnings > 0, "member", "$1", "peer", "(.+)")
                or hadelect_member_info and on (job, instance) hadelect_replica_warnings > 0
              )
            )
            unless (
              (
                hadelect_fault{effect=~"no_takeover|last_resort", name!~"foreign_scheduler|two_machines_one_name|state_dir_fails"}
                or hadelect_fault{name=~"no_answer_here|gives_no_vote"}
              )
              and on (job, member) label_replace(hadelect:drained_peer, "member", "$1", "peer", "(.+)")
            )
          )
          or (max by (job) (hadelect_pool_status) == 1 unless on (job) hadelect_users_served)
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the pool is degraded{{ with $labels.name }}: {{ . }}{{ end }}{{ with $labels.member }} on {{ . }}{{ end }}"
          description: >-
            {{ $h := "hadelect" }}{{ range printf "hadelect_member_info{job=%q}" $labels.job | query }}{{ $h = .Labels.command }}{{ end -}}
            `{{ $h }} status` shows the fault.{{ with $labels.name }} See `{{ $h }} help {{ . }}`.{{ end }}

      - alert: HadelectPeerDown
        expr: max by (job, peer) (hadelect_peer_up) == 0 unless hadelect:drained_peer
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: nobody hears {{ $labels.peer }}"
          description: "Its machine, its HAD or its network is down."

      - alert: HadelectLinkDown
        expr: >-
          min by (job, peer) (hadelect_peer_up unless on (job, instance) hadelect_drained == 1) == 0
          and max by (job, peer) (hadelect_peer_up) == 1
          unless hadelect:drained_peer
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: some members hear {{ $labels.peer }}, others do not"
          description: >-
            {{ $h := "hadelect" }}{{ range printf "hadelect_member_info{job=%q}" $labels.job | query }}{{ $h = .Labels.command }}{{ end -}}
            A link is broken, perhaps one way only: compare `hears` in `{{ $h }} status --format json`.

      - alert: HadelectRedundancyLost
        # A further fault during a drain or a pause has an alert of its own, or raises HadelectDegraded.
        expr: >-
          min by (job) (hadelect_redundancy) < 1
          unless on (job) (hadelect:drained_peer or hadelect_paused == 1)
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: one more failure and nobody leads"
          description: >-
            {{ $h := "hadelect" }}{{ range printf "hadelect_member_info{job=%q}" $labels.job | query }}{{ $h = .Labels.command }}{{ end -}}
            `{{ $h }} status` says which member is missing, or could not take over.

      - alert: HadelectFlapping
        # Planned moves do not count. `increase` makes 3 into 3.1: compare with whole numbers by >=.
        expr: sum by (job) (increase(hadelect_role_transitions_total{to="LEADER", cause!="handover"}[1h])) >= 4
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the leader failed {{ $value | printf \"%.0f\" }} times in an hour"
          description: >-
            {{ $h := "hadelect" }}{{ range printf "hadelect_member_info{job=%q}" $labels.job | query }}{{ $h = .Labels.command }}{{ end -}}
            `{{ $h }} history --pool --since 1h` gives the cause of each.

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
          description: >-
            {{ $h := "hadelect" }}{{ range printf "hadelect_member_info{job=%q}" $labels.job | query }}{{ $h = .Labels.command }}{{ end -}}
            Compare what `{{ $h }} check config --format json` says there and on another member; then `{{ $h }} reload`.

      - alert: HadelectReloadFailed
        expr: max by (job, instance) (hadelect_config_reload_failed) == 1
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the last reload was refused, the old configuration goes on"
          description: >-
            {{ $h := "hadelect" }}{{ range printf "hadelect_member_info{job=%q}" $labels.job | query }}{{ $h = .Labels.command }}{{ end -}}
            `{{ $h }} check config` there says why.

      - alert: HadelectPausedTooLong
        expr: max by (job, holder, because) (hadelect_paused_until_timestamp_seconds)
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the pool has been paused or disabled for an hour"
          description: >-
            {{ $h := "hadelect" }}{{ range printf "hadelect_member_info{job=%q}" $labels.job | query }}{{ $h = .Labels.command }}{{ end -}}
            {{ $labels.holder }} keeps the scheduler{{ if lt $value 1e12 }} until {{ $value | humanizeTimestamp }}{{ end }}:
            {{ $labels.because }}. `{{ $h }} resume` or `{{ $h }} enable` ends it.

      - alert: HadelectDrainedTooLong
        expr: hadelect:drained_peer
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $labels.peer }} has been drained for an hour"
          description: >-
            {{ $h := "hadelect" }}{{ range printf "hadelect_member_info{job=%q}" $labels.job | query }}{{ $h = .Labels.command }}{{ end -}}
            It does not take over. `{{ $h }} undrain {{ $labels.peer }}` ends the drain.

      - alert: HadelectLoopStalled
        expr: >-
          histogram_quantile(0.99, sum by (job, instance, le) (rate(hadelect_loop_lag_seconds_bucket[5m]))) > 0.5
          unless on (job, instance) hadelect_drained == 1
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the member is woken late; its machine is too busy"
          description: "Busy is not dead, but a machine this busy may cost it the lease."

      - alert: HadelectReplicaProblem
        # Only a replication daemon exports hadelect_replica_had_up. Its HAD reports the same faults.
        expr: >-
          (
            max by (job, instance) (hadelect_replica_problem) == 1
            unless on (job, instance) (hadelect_drained == 1 or hadelect_replica_had_up)
          ) or (
            max by (job, peer) (hadelect_peer_replica_problem) == 1
            unless hadelect:drained_peer
            unless on (job, peer) (hadelect:scraped_peer and on (job, instance) hadelect_replica_problem == 1)
          )
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: no scheduler should be started on the state of {{ or $labels.peer $labels.instance }}"
          description: >-
            {{ $h := "hadelect" }}{{ range printf "hadelect_member_info{job=%q}" $labels.job | query }}{{ $h = .Labels.command }}{{ end -}}
            `{{ $h }} status` says why: most often, hadelect-replication does not run there.

      - alert: HadelectReplicaBehind
        expr: >-
          (
            max by (job, instance) (hadelect_replica_lag_seconds) > 60
            unless on (job, instance) (hadelect_drained == 1 or hadelect_replica_had_up)
          ) or (
            max by (job, peer) (hadelect_peer_replica_lag_seconds) > 60
            unless hadelect:drained_peer
            unless on (job, peer) (hadelect:scraped_peer and on (job, instance) hadelect_replica_lag_seconds > 60)
          )
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: a failover to {{ or $labels.peer $labels.instance }} now would lose {{ if ge $value 31536000.0 }}an unknown amount{{ else }}{{ $value | humanizeDuration }}{{ end }} of changes"
          description: >-
            {{ $h := "hadelect" }}{{ range printf "hadelect_member_info{job=%q}" $labels.job | query }}{{ $h = .Labels.command }}{{ end -}}
            `{{ $h }} state list` there shows what it waits for.

      - alert: HadelectReplicationCut
        expr: >-
          max by (job, instance, peer) (hadelect_peer_replica_unreachable) == 1
          unless on (job, peer) hadelect:drained_peer
          unless on (job, instance) hadelect_drained == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the replication daemons of {{ $labels.instance }} and {{ $labels.peer }} cannot talk"
          description: >-
            {{ $h := "hadelect" }}{{ range printf "hadelect_member_info{job=%q}" $labels.job | query }}{{ $h = .Labels.command }}{{ end -}}
            Nothing can be handed over between these two; `{{ $h }} status` gives the cause.

      - alert: HadelectReplicaAside
        # 0.2.0 and earlier do not say which copies alarm: there, all do.
        expr: >-
          max by (job, instance) (hadelect_replica_asides_alarming or hadelect_replica_asides) > 0
          unless on (job, instance) hadelect_replica_had_up == 1
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: saved copies of the state may hold lost changes: {{ $value }}"
          description: >-
            {{ $h := "hadelect" }}{{ range printf "hadelect_member_info{job=%q}" $labels.job | query }}{{ $h = .Labels.command }}{{ end -}}
            `{{ $h }} state list` names them; `{{ $h }} state restore` brings one back, `{{ $h }} state forget` deletes it.

      - alert: HadelectReplicaWarning
        # The alarm of each saved copy is one of the warnings, and raises HadelectReplicaAside.
        expr: >-
          (
            max by (job, instance) (hadelect_replica_warnings) > 0
            unless on (job, instance) hadelect_replica_warnings <= hadelect_replica_asides_alarming
            unless on (job, instance) hadelect_replica_had_up == 1
          ) or (
            max by (job, peer) (hadelect_peer_replica_warnings) > 0
            unless on (job, peer) hadelect:scraped_peer
          )
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the replicated state of {{ or $labels.peer $labels.instance }} needs attention"
          description: >-
            {{ $h := "hadelect" }}{{ range printf "hadelect_member_info{job=%q}" $labels.job | query }}{{ $h = .Labels.command }}{{ end -}}
            `{{ $h }} status` says what is wrong, and what to do.

      - alert: HadelectCertificateExpires
        expr: hadelect_certificate_expiry_timestamp_seconds - time() < 14 * 86400
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: HAD_TLS_CERT expires in {{ $value | humanizeDuration }}"
          description: "Members without a valid certificate refuse each other."
