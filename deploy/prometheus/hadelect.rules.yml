# Alerts for Prometheus. See "Prometheus" in /usr/share/doc/hadelect/docs/admin/monitor.md.
# Give each pool its own scrape job, because the alerts tell pools apart by the label `job`.
# Scrape at least once a minute.
# hadelect.rules.test.yml has the tests of these rules, for `promtool test rules`.
#
# The comment above an alert says when it fires. `make docs` copies that comment into the manual.
#
# A description that advises a command begins by setting $h to `hadelect`, or to
# `hadelect --pool-name NAME`.
groups:
  - name: hadelect
    rules:
      # If the scrape job gives a target a label such as `name`, Prometheus renames our label to
      # `exported_name`. The next three rules undo that, and leave out the labels of the site.
      - record: hadelect:member
        expr: >-
          max by (job, instance, member, command) (
            label_replace(label_replace(hadelect_member_info,
              "member", "$1", "exported_member", "(.+)"),
              "command", "$1", "exported_command", "(.+)")
          )

      - record: hadelect:fault
        # A fault of the whole pool has no member, so it would keep the target's label `member`.
        expr: >-
          max by (job, instance, name, member, severity, effect) (
            label_replace(label_replace(label_replace(
              label_replace(hadelect_fault and on (job, instance) hadelect_member_info{exported_member!=""},
                "member", "$1", "exported_member", "(.*)")
              or on (job, instance) label_replace(hadelect_fault,
                "member", "$1", "exported_member", "(.+)"),
              "name", "$1", "exported_name", "(.+)"),
              "severity", "$1", "exported_severity", "(.+)"),
              "effect", "$1", "exported_effect", "(.+)")
          )

      - record: hadelect:peer
        expr: >-
          max by (job, instance, peer, metric) (
            label_replace(label_replace({__name__=~"hadelect_(peer_up|peer_drained|peer_replica_.*|config_mismatch)"},
              "metric", "$1", "__name__", "hadelect_(?:peer_)?(.+)"),
              "peer", "$1", "exported_peer", "(.+)")
          )

      # A member may be scraped twice, such as by IPv4 and IPv6, or at the service address. Sums leave out
      # these targets: all but one for each member, and each target that has changed its member.
      - record: hadelect:further_target
        expr: >-
          group by (job, instance) (last_over_time(hadelect:member[1h]))
          unless on (job, instance) topk by (job, member) (1,
            count_over_time(hadelect:member[1h])
            and on (job, instance) count by (job, instance) (last_over_time(hadelect:member[1h])) == 1
          )

      - record: hadelect:leader
        expr: max by (job, member) (hadelect:member and on (job, instance) hadelect_is_leader == 1)

      # A drained head node, even while it is off. If the members disagree, those that reach it decide.
      - record: hadelect:drained_peer
        expr: >-
          max by (job, peer) (
            hadelect:peer{metric="drained"} == 1
            or label_replace(hadelect:fault{name="drained"}, "peer", "$1", "member", "(.+)")
          )
          unless on (job, peer) (hadelect:peer{metric="drained"} == 0 and ignoring (metric) hadelect:peer{metric="up"} == 1)

      # The member's name for each scraped instance, so that one fault does not alert under two names.
      - record: hadelect:scraped_peer
        expr: >-
          max by (job, instance, peer) (label_replace(hadelect:member, "peer", "$1", "member", "(.+)"))

      # No scheduler runs. With HAD_SCHEDULER, the alert also fires if the scheduler runs but does not serve
      # its users.
      - alert: HadelectUsersNotServed
        # A member that is cut off always reports that users are not served. So the members that see a
        # leader decide.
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
            {{ $h := "hadelect" }}{{ range printf "hadelect:member{job=%q}" $labels.job | query }}{{ $h = .Labels.command }}{{ end -}}
            `{{ $h }} status` names the cause.
            {{- range printf "max by (name) (hadelect:fault{job=%q, effect='outage'})" $labels.job | query | sortByLabel "name" }}
            See `{{ $h }} help {{ .Labels.name }}`.{{ end }}

      # None of the scraped members knows a leader.
      - alert: HadelectNoLeader
        expr: max by (job) (hadelect_leaders_seen) == 0
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: no head node leads, no scheduler runs"
          description: >-
            {{ $h := "hadelect" }}{{ range printf "hadelect:member{job=%q}" $labels.job | query }}{{ $h = .Labels.command }}{{ end -}}
            `{{ $h }} explain` on any member says why no leader is elected.

      # The pool has a split brain. One member sees several leaders, or several members have said for a
      # minute that they lead.
      - alert: HadelectTwoLeaders
        # The members are scraped one after the other: during a handover, the old leader's last sample
        # stays beside the new one's first. So both must have led a minute ago, too.
        expr: >-
          max by (job) (hadelect_leaders_seen) > 1
          or count by (job) (hadelect:leader and hadelect:leader offset 1m) > 1
        for: 15s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: split brain: {{ $value }} members say that they lead"
          description: >-
            {{ $h := "hadelect" }}{{ range printf "hadelect:member{job=%q}" $labels.job | query }}{{ $h = .Labels.command }}{{ end -}}
            In mode none, a split network causes this. See `{{ $h }} help two_leaders`.

      # A split brain has happened within the last day, for however short a time. The alert begins when
      # the split brain is over.
      - alert: HadelectSplitBrain
        expr: max by (job) (hadelect:fault{name="split_brain_ended"})
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: split brain: two schedulers have run at once within the last day"
          description: >-
            {{ $h := "hadelect" }}{{ range printf "hadelect:member{job=%q}" $labels.job | query }}{{ $h = .Labels.command }}{{ end -}}
            `{{ $h }} history --moves` shows when. If the state is on a shared disk, it may be damaged.
            See `{{ $h }} help split_brain_ended`.

      # The scheduler may have lost jobs or other changes within the last day. This needs HAD_SCHEDULER.
      # The label `lost_at` has the time of the loss, so a further loss replaces the alert by a new one.
      - alert: HadelectJobsLost
        expr: >-
          count_values by (job) ("lost_at", max by (job) (
            hadelect_jobs_lost_timestamp_seconds and on (job, instance) hadelect:fault{name="jobs_lost"}
          ))
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the scheduler may have lost jobs or other changes before {{ $labels.lost_at | humanizeTimestamp }}"
          description: >-
            {{ $h := "hadelect" }}{{ range printf "hadelect:member{job=%q}" $labels.job | query }}{{ $h = .Labels.command }}{{ end -}}
            `{{ $h }} lost` names the jobs, and says what to do. This alert ends after a day.

      # Prometheus gets no metrics from any HAD. Metrics from replication daemons do not prevent this alert.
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

      # The scheduler runs on no head node.
      - alert: HadelectControlleeDown
        expr: max by (job) (hadelect_controllee_up or hadelect_peer_controllee_up) == 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: the scheduler does not run anywhere"
          description: >-
            {{ $h := "hadelect" }}{{ range printf "hadelect:member{job=%q}" $labels.job | query }}{{ $h = .Labels.command }}{{ end -}}
            `{{ $h }} explain` on the leader says why the scheduler does not run.

      # A scheduler, or a process left from an earlier scheduler, cannot be killed.
      - alert: HadelectStopFailed
        expr: >-
          max by (job) (hadelect_stop_failed) == 1
          or max by (job) (hadelect_peer_stop_failed) == 1
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: a scheduler cannot be killed (stop_failed)"
          description: >-
            {{ $h := "hadelect" }}{{ range printf "hadelect:member{job=%q}" $labels.job | query }}{{ $h = .Labels.command }}{{ end -}}
            The usual cause is a file server that hangs. See `{{ $h }} help stop_failed`.

      # A scheduler runs that hadelect did not start. So two schedulers may be running.
      - alert: HadelectForeignScheduler
        expr: max by (job, instance) (hadelect_foreign_controllee) == 1
        for: 10s
        labels: {severity: critical}
        annotations:
          summary: "{{ $labels.job }}: a scheduler runs on {{ $labels.instance }} that hadelect did not start"
          description: >-
            {{ $h := "hadelect" }}{{ range printf "hadelect:member{job=%q}" $labels.job | query }}{{ $h = .Labels.command }}{{ end -}}
            Two schedulers may be running. Stop this one, and disable its own service. `{{ $h }} status` shows its pid.

      # A fault degrades the pool, and has no alert of its own. The labels `name` and `member` say which fault
      # it is.
      - alert: HadelectDegraded
        # One alert for each fault, except:
        # 1. an outage, and other faults that always have an alert of their own;
        # 2. a foreign scheduler and a fault of a copy, if their own alerts have noticed them;
        # 3. why a drained head node could not take over, unless that endangers the pool.
        expr: >-
          max by (job, name, member) (
            hadelect:fault{
              severity=~"degraded|critical", effect!="outage",
              name!~"two_leaders|leader_out_of_reach|unreachable|stop_failed|replication_cut|drained|paused|disabled"
            }
            unless (hadelect:fault{name="foreign_scheduler"} and on (job, member) (
              hadelect:member and on (job, instance) hadelect_foreign_controllee == 1
            ))
            unless (
              hadelect:fault{name=~"replication_down|copy_unusable|copy_too_old|copy_not_updated|state_missing"}
              and on (job, member) (
                label_replace(hadelect:peer{metric="replica_problem"} == 1 or hadelect:peer{metric="replica_lag_seconds"} > 60, "member", "$1", "peer", "(.+)")
                or hadelect:member and on (job, instance) (hadelect_replica_problem == 1 or hadelect_replica_lag_seconds > 60)
              )
            )
            unless (
              hadelect:fault{name=~"copy_warning|saved_copy_alarm|last_writes_missing|other_disk|room_short|files_unreadable|detached_file|writes_unsaved|stranger_writes|bind_mount|state_shared|state_path|state_link|state_elsewhere|state_crowded|accounts_differ|too_few_watches"}
              and on (job, member) (
                label_replace(hadelect:peer{metric="replica_warnings"} > 0, "member", "$1", "peer", "(.+)")
                or hadelect:member and on (job, instance) hadelect_replica_warnings > 0
              )
            )
            unless (
              (
                hadelect:fault{effect=~"no_takeover|last_resort", name!~"foreign_scheduler|two_machines_one_name|state_dir_fails"}
                or hadelect:fault{name=~"no_answer_here|gives_no_vote"}
              )
              and on (job, member) label_replace(hadelect:drained_peer, "member", "$1", "peer", "(.+)")
            )
          )
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the pool is degraded: {{ $labels.name }}{{ with $labels.member }} on {{ . }}{{ end }}"
          description: >-
            {{ $h := "hadelect" }}{{ range printf "hadelect:member{job=%q}" $labels.job | query }}{{ $h = .Labels.command }}{{ end -}}
            `{{ $h }} status` shows the fault. See `{{ $h }} help {{ $labels.name }}`.

      # No member receives messages from a certain member.
      - alert: HadelectPeerDown
        expr: max by (job, peer) (hadelect:peer{metric="up"}) == 0 unless hadelect:drained_peer
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: no member receives messages from {{ $labels.peer }}"
          description: "Its machine, its HAD or its network is down."

      # Some members receive messages from a certain member, and others do not.
      - alert: HadelectLinkDown
        expr: >-
          min by (job, peer) (hadelect:peer{metric="up"} unless on (job, instance) hadelect_drained == 1) == 0
          and max by (job, peer) (hadelect:peer{metric="up"}) == 1
          unless hadelect:drained_peer
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: only some members receive messages from {{ $labels.peer }}"
          description: >-
            {{ $h := "hadelect" }}{{ range printf "hadelect:member{job=%q}" $labels.job | query }}{{ $h = .Labels.command }}{{ end -}}
            A link is broken, perhaps one way only: compare `hears` in `{{ $h }} status --format json`.

      # After one more failure, no head node could lead.
      - alert: HadelectRedundancyLost
        # A further fault during a drain or a pause has an alert of its own, or raises HadelectDegraded.
        expr: >-
          min by (job) (hadelect_redundancy) < 1
          unless on (job) (hadelect:drained_peer or hadelect_paused == 1)
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: after one more failure, no head node could lead"
          description: >-
            {{ $h := "hadelect" }}{{ range printf "hadelect:member{job=%q}" $labels.job | query }}{{ $h = .Labels.command }}{{ end -}}
            `{{ $h }} status` says which member is missing, or could not take over.

      # A leader has failed four times within an hour. Planned moves are not counted.
      - alert: HadelectFlapping
        # `increase` extrapolates, so 3 may become 3.1. That is why the rule says >= 4, and not > 3.
        expr: >-
          sum by (job) (
            (
              increase(hadelect_role_transitions_total{to="LEADER", cause!="handover", exported_cause!="handover"}[1h])
              or increase(hadelect_role_transitions_total{exported_to="LEADER", cause!="handover", exported_cause!="handover"}[1h])
            ) unless on (job, instance) hadelect:further_target
          ) >= 4
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the leader failed {{ $value | printf \"%.0f\" }} times in an hour"
          description: >-
            {{ $h := "hadelect" }}{{ range printf "hadelect:member{job=%q}" $labels.job | query }}{{ $h = .Labels.command }}{{ end -}}
            `{{ $h }} history --pool --since 1h` gives the cause of each.

      # The scheduler was restarted without a move at least twice within 15 min.
      - alert: HadelectControlleeRestarts
        expr: >-
          sum by (job) (
            increase(hadelect_controllee_restarts_total[15m]) unless on (job, instance) hadelect:further_target
          ) >= 2
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the scheduler was restarted several times without a move"
          description: "The scheduler's output is in the leader's log. At HAD_RESTART_LIMIT, the leader hands over."

      # A probe has failed in the last 5 min.
      - alert: HadelectCheckFailing
        expr: >-
          sum by (job) (
            increase(hadelect_controllee_check_failures_total[5m]) unless on (job, instance) hadelect:further_target
          ) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the health probe of the scheduler fails"
          description: "If the probe fails several times in a row, hadelect may restart the scheduler."

      # A hook has failed in the last 15 min.
      - alert: HadelectHookFailing
        expr: >-
          sum by (job, hook) (
            label_replace(increase(hadelect_hook_failures_total[15m]), "hook", "$1", "exported_hook", "(.+)")
            unless on (job, instance) hadelect:further_target
          ) > 0
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the hook {{ $labels.hook }} fails"
          description: "HAD's log has the exit code and the output of the hook."

      # The configuration of a member differs from that of another member.
      - alert: HadelectConfigDrift
        expr: max by (job, peer) (hadelect:peer{metric="config_mismatch"}) == 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the configuration of {{ $labels.peer }} differs"
          description: >-
            {{ $h := "hadelect" }}{{ range printf "hadelect:member{job=%q}" $labels.job | query }}{{ $h = .Labels.command }}{{ end -}}
            Compare what `{{ $h }} check config --format json` says there and on another member; then `{{ $h }} reload`.

      # A reload was refused, so the member still uses its old configuration.
      - alert: HadelectReloadFailed
        expr: max by (job, instance) (hadelect_config_reload_failed) == 1
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the last reload was refused, so the old configuration is still in use"
          description: >-
            {{ $h := "hadelect" }}{{ range printf "hadelect:member{job=%q}" $labels.job | query }}{{ $h = .Labels.command }}{{ end -}}
            `{{ $h }} check config` there says why.

      # The pool is paused or disabled, so no standby would take over.
      - alert: HadelectPausedTooLong
        expr: >-
          max by (job, holder, because) (
            label_replace(label_replace(hadelect_paused_until_timestamp_seconds,
              "holder", "$1", "exported_holder", "(.+)"),
              "because", "$1", "exported_because", "(.+)")
          )
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the pool has been paused or disabled for an hour"
          description: >-
            {{ $h := "hadelect" }}{{ range printf "hadelect:member{job=%q}" $labels.job | query }}{{ $h = .Labels.command }}{{ end -}}
            {{ $labels.holder }} keeps the scheduler{{ if lt $value 1e12 }} until {{ $value | humanizeTimestamp }}{{ end }}:
            {{ $labels.because }}. `{{ $h }} resume` or `{{ $h }} enable` ends it.

      # A head node is drained.
      - alert: HadelectDrainedTooLong
        expr: hadelect:drained_peer
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $labels.peer }} has been drained for an hour"
          description: >-
            {{ $h := "hadelect" }}{{ range printf "hadelect:member{job=%q}" $labels.job | query }}{{ $h = .Labels.command }}{{ end -}}
            It does not take over. `{{ $h }} undrain {{ $labels.peer }}` ends the drain.

      # A machine is too busy: the 99th percentile of `hadelect_loop_lag_seconds` is above 0.5 s.
      - alert: HadelectLoopStalled
        expr: >-
          histogram_quantile(0.99, sum by (job, instance, le) (rate(hadelect_loop_lag_seconds_bucket[5m]))) > 0.5
          unless on (job, instance) hadelect_drained == 1
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: the machine is too busy, so hadelect reacts late"
          description: "A leader on such a busy machine may lose its lease."

      # No scheduler should start on a head node's copy. For example, its replication daemon does not answer,
      # or its state is missing.
      - alert: HadelectReplicaProblem
        # Only a replication daemon exports hadelect_replica_had_up. Its HAD reports the same faults.
        expr: >-
          (
            max by (job, instance) (hadelect_replica_problem) == 1
            unless on (job, instance) (hadelect_drained == 1 or hadelect_replica_had_up)
          ) or (
            max by (job, peer) (hadelect:peer{metric="replica_problem"}) == 1
            unless hadelect:drained_peer
            unless on (job, peer) (hadelect:scraped_peer and on (job, instance) hadelect_replica_problem == 1)
          )
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: no scheduler should be started on the state of {{ or $labels.peer $labels.instance }}"
          description: >-
            {{ $h := "hadelect" }}{{ range printf "hadelect:member{job=%q}" $labels.job | query }}{{ $h = .Labels.command }}{{ end -}}
            `{{ $h }} status` says why: most often, hadelect-replication does not run there.

      # The lag of a head node is above 60 s.
      - alert: HadelectReplicaBehind
        expr: >-
          (
            max by (job, instance) (hadelect_replica_lag_seconds) > 60
            unless on (job, instance) (hadelect_drained == 1 or hadelect_replica_had_up)
          ) or (
            max by (job, peer) (hadelect:peer{metric="replica_lag_seconds"}) > 60
            unless hadelect:drained_peer
            unless on (job, peer) (hadelect:scraped_peer and on (job, instance) hadelect_replica_lag_seconds > 60)
          )
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: a failover to {{ or $labels.peer $labels.instance }} now would lose {{ if ge $value 31536000.0 }}an unknown amount{{ else }}{{ $value | humanizeDuration }}{{ end }} of changes"
          description: >-
            {{ $h := "hadelect" }}{{ range printf "hadelect:member{job=%q}" $labels.job | query }}{{ $h = .Labels.command }}{{ end -}}
            `{{ $h }} state list` there shows what it waits for.

      # The replication daemons of two head nodes cannot connect to each other. No planned move is possible
      # between these two.
      - alert: HadelectReplicationCut
        expr: >-
          max by (job, instance, peer) (hadelect:peer{metric="replica_unreachable"}) == 1
          unless on (job, peer) hadelect:drained_peer
          unless on (job, instance) hadelect_drained == 1
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the replication daemons of {{ $labels.instance }} and {{ $labels.peer }} cannot connect to each other"
          description: >-
            {{ $h := "hadelect" }}{{ range printf "hadelect:member{job=%q}" $labels.job | query }}{{ $h = .Labels.command }}{{ end -}}
            No planned move is possible between these two head nodes. `{{ $h }} status` gives the cause.

      # A saved copy has an alarm, and nobody has restored or deleted that copy.
      - alert: HadelectReplicaAside
        expr: >-
          max by (job, instance) (hadelect_replica_asides_alarming) > 0
          unless on (job, instance) hadelect_replica_had_up == 1
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: saved copies of the state may hold lost changes: {{ $value }}"
          description: >-
            {{ $h := "hadelect" }}{{ range printf "hadelect:member{job=%q}" $labels.job | query }}{{ $h = .Labels.command }}{{ end -}}
            `{{ $h }} state list` names them; `{{ $h }} state restore` brings one back, `{{ $h }} state forget` deletes it.

      # A head node has another warning about its copy.
      - alert: HadelectReplicaWarning
        # The alarm of each saved copy is one of the warnings, and raises HadelectReplicaAside.
        expr: >-
          (
            max by (job, instance) (hadelect_replica_warnings) > 0
            unless on (job, instance) hadelect_replica_warnings <= hadelect_replica_asides_alarming
            unless on (job, instance) hadelect_replica_had_up == 1
          ) or (
            max by (job, peer) (hadelect:peer{metric="replica_warnings"}) > 0
            unless on (job, peer) hadelect:scraped_peer
          )
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: the replicated state of {{ or $labels.peer $labels.instance }} needs attention"
          description: >-
            {{ $h := "hadelect" }}{{ range printf "hadelect:member{job=%q}" $labels.job | query }}{{ $h = .Labels.command }}{{ end -}}
            `{{ $h }} status` says what is wrong, and what to do.

      # A member's certificate or that of its authority expires soon, usually within 14 days.
      - alert: HadelectCertificateExpires
        expr: >-
          hadelect_certificate_expiry_timestamp_seconds - time() < 14 * 86400
          unless hadelect_certificate_warning_timestamp_seconds > time()
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }}: HAD_TLS_CERT or HAD_TLS_CA {{ if gt $value 0.0 }}expires in {{ $value | humanizeDuration }}{{ else }}has expired{{ end }}"
          description: "Members without a valid certificate refuse each other."

      # The disk of the state will soon be full, or hadelect would not start after a reboot.
      - alert: HadelectFailureAhead
        expr: max by (job, name, member) (hadelect:fault{name=~"disk_filling|unit_not_enabled"})
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.job }}: {{ $labels.name }} on {{ $labels.member }}"
          description: >-
            {{ $h := "hadelect" }}{{ range printf "hadelect:member{job=%q}" $labels.job | query }}{{ $h = .Labels.command }}{{ end -}}
            The pool still works. `{{ $h }} help {{ $labels.name }}` says what to do.
