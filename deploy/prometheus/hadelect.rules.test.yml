# promtool test rules hadelect.rules.test.yml
# What a standby says is enough; what is well raises nothing.
# As in life, samples and evaluations do not fall on the same instants: 7 s divides no interval of samples.
rule_files: [hadelect.rules.yml]
evaluation_interval: 7s
tests:
  - name: a healthy pool, seen by one standby, raises nothing
    interval: 15s
    input_series:
      - {series: 'hadelect_build_info{job="pool", instance="cm2", version="1"}', values: '1x200'}
      - {series: 'hadelect_leaders_seen{job="pool", instance="cm2"}', values: '1x200'}
      - {series: 'hadelect_is_leader{job="pool", instance="cm2"}', values: '0x200'}
      - {series: 'hadelect_controllee_up{job="pool", instance="cm2"}', values: '0x200'}
      - {series: 'hadelect_peer_controllee_up{job="pool", instance="cm2", peer="cm1"}', values: '1x200'}
      - {series: 'hadelect_peer_controllee_up{job="pool", instance="cm2", peer="cm3"}', values: '0x200'}
      - {series: 'hadelect_peer_up{job="pool", instance="cm2", peer="cm1"}', values: '1x200'}
      - {series: 'hadelect_peer_up{job="pool", instance="cm2", peer="cm3"}', values: '1x200'}
      - {series: 'hadelect_redundancy{job="pool", instance="cm2"}', values: '1x200'}
      - {series: 'hadelect_stop_failed{job="pool", instance="cm2"}', values: '0x200'}
      - {series: 'hadelect_peer_stop_failed{job="pool", instance="cm2", peer="cm1"}', values: '0x200'}
      - {series: 'hadelect_foreign_controllee{job="pool", instance="cm2"}', values: '0x200'}
      - {series: 'hadelect_config_mismatch{job="pool", instance="cm2", peer="cm1"}', values: '0x200'}
      - {series: 'hadelect_config_reload_failed{job="pool", instance="cm2"}', values: '0x200'}
      - {series: 'hadelect_paused{job="pool", instance="cm2"}', values: '0x200'}
      - {series: 'hadelect_certificate_expiry_timestamp_seconds{job="pool", instance="cm2"}', values: '99999999999x200'}
      - {series: 'hadelect_role_transitions_total{job="pool", instance="cm2", to="LEADER"}', values: '0x100 1x100'}
      - {series: 'hadelect_controllee_restarts_total{job="pool", instance="cm2", cause="exit"}', values: '0x200'}
      - {series: 'hadelect_controllee_check_failures_total{job="pool", instance="cm2"}', values: '0x200'}
      - {series: 'hadelect_hook_failures_total{job="pool", instance="cm2", hook="pre_start"}', values: '0x200'}
    promql_expr_test:
      - {expr: 'count(last_over_time(ALERTS[45m])) or vector(0)', eval_time: 45m, exp_samples: [{labels: '{}', value: 0}]}

  - name: no leader, by a standby alone, and only after 15 s
    interval: 15s
    input_series:
      - {series: 'hadelect_leaders_seen{job="pool", instance="cm2"}', values: '1 0x20'}
    alert_rule_test:
      - {eval_time: 30s, alertname: HadelectNoLeader, exp_alerts: []}
      - eval_time: 45s
        alertname: HadelectNoLeader
        exp_alerts:
          - exp_labels: {job: pool, severity: critical}
            exp_annotations:
              summary: "pool: no head node leads, no scheduler runs"
              description: "`hadelect explain` on any member says why no leader is elected."

  - name: a scheduler that somebody started by hand
    interval: 5s
    input_series:
      - {series: 'hadelect_foreign_controllee{job="pool", instance="cm2"}', values: '0 1x20'}
      - {series: 'hadelect_foreign_controllee{job="pool", instance="cm3"}', values: '0x20'}
    alert_rule_test:
      - eval_time: 30s
        alertname: HadelectForeignScheduler
        exp_alerts:
          - exp_labels: {job: pool, instance: cm2, severity: critical}
            exp_annotations:
              summary: "pool: a scheduler runs on cm2 that hadelect did not start"
              description: "Two schedulers may be running. Stop this one, and disable its own service. `hadelect status` shows its pid."

  - name: a member cut off sees no leader, the others do, no alarm
    interval: 15s
    input_series:
      - {series: 'hadelect_leaders_seen{job="pool", instance="cm1"}', values: '0x20'}
      - {series: 'hadelect_leaders_seen{job="pool", instance="cm2"}', values: '1x20'}
    alert_rule_test:
      - {eval_time: 90s, alertname: HadelectNoLeader, exp_alerts: []}

  - name: two leaders, by a standby alone; two leaders that only Prometheus sees
    interval: 1m
    input_series:
      - {series: 'hadelect_leaders_seen{job="one", instance="cm3"}', values: '2x20'}
      - {series: 'hadelect_leaders_seen{job="two", instance="cm1"}', values: '1x20'}
      - {series: 'hadelect_leaders_seen{job="two", instance="cm2"}', values: '1x20'}
      - {series: 'hadelect_member_info{job="two", instance="cm1", member="cm1:51450", command="hadelect"}', values: '1x20'}
      - {series: 'hadelect_member_info{job="two", instance="cm2", member="cm2:51450", command="hadelect"}', values: '1x20'}
      - {series: 'hadelect_is_leader{job="two", instance="cm1"}', values: '1x20'}
      - {series: 'hadelect_is_leader{job="two", instance="cm2"}', values: '1x20'}
    promql_expr_test:
      - expr: 'count by (job) (ALERTS{alertname="HadelectTwoLeaders", alertstate="firing"})'
        eval_time: 25s
        exp_samples: [{labels: '{job="one"}', value: 1}]
      - expr: 'count by (job) (ALERTS{alertname="HadelectTwoLeaders", alertstate="firing"})'
        eval_time: 90s
        exp_samples:
          - {labels: '{job="one"}', value: 1}
          - {labels: '{job="two"}', value: 1}

  # Each member is scraped once a minute, cm1 at :00, cm2 at :10, cm3 at :20. cm1 hands over to cm2 at 2:05, because it
  # is stopped in one pool; cm2 to cm3 at 3:15.
  - name: planned handovers are not two leaders, and their number is not flapping
    interval: 10s
    input_series:
      - {series: 'hadelect_member_info{job="moved", instance="cm1", member="cm1:51450", command="hadelect"}', values: '1x40'}
      - {series: 'hadelect_member_info{job="moved", instance="cm2", member="cm2:51450", command="hadelect"}', values: '1x40'}
      - {series: 'hadelect_member_info{job="moved", instance="cm3", member="cm3:51450", command="hadelect"}', values: '1x40'}
      - {series: 'hadelect_member_info{job="stopped", instance="cm1", member="cm1:51450", command="hadelect"}', values: '1x40'}
      - {series: 'hadelect_member_info{job="stopped", instance="cm2", member="cm2:51450", command="hadelect"}', values: '1x40'}
      - {series: 'hadelect_is_leader{job="moved", instance="cm1"}', values: '1 _x5 1 _x5 1 _x5 0 _x5 0 _x5 0 _x5 0'}
      - {series: 'hadelect_is_leader{job="moved", instance="cm2"}', values: '_ 0 _x5 0 _x5 1 _x5 1 _x5 0 _x5 0 _x5 0'}
      - {series: 'hadelect_is_leader{job="moved", instance="cm3"}', values: '_ _ 0 _x5 0 _x5 0 _x5 1 _x5 1 _x5 1 _x5 1'}
      - {series: 'hadelect_is_leader{job="stopped", instance="cm1"}', values: '1 _x5 1 _x5 1 _x5 stale'}
      - {series: 'hadelect_is_leader{job="stopped", instance="cm2"}', values: '_ 0 _x5 0 _x5 1 _x5 1 _x5 1 _x5 1 _x5 1'}
    promql_expr_test:
      - expr: 'sum by (job) (hadelect_is_leader)'  # What an alert must not believe.
        eval_time: 135s
        exp_samples:
          - {labels: '{job="moved"}', value: 2}
          - {labels: '{job="stopped"}', value: 2}
      - {expr: 'count(last_over_time(ALERTS[10m])) or vector(0)', eval_time: 6m, exp_samples: [{labels: '{}', value: 0}]}

  # cm1 hands over to cm2 at 10:05, and its own targets are scraped last. Each scheduler is restarted once.
  - name: a member that is scraped twice, or at the service address, counts once
    interval: 1m
    input_series:
      - {series: 'hadelect_member_info{job="pool", instance="cm1", member="cm1:51450", command="hadelect"}', values: '1x30'}
      - {series: 'hadelect_member_info{job="pool", instance="cm1-v6", member="cm1:51450", command="hadelect"}', values: '1x30'}
      - {series: 'hadelect_member_info{job="pool", instance="cm2", member="cm2:51450", command="hadelect"}', values: '1x30'}
      - {series: 'hadelect_member_info{job="pool", instance="service", member="cm1:51450", command="hadelect"}', values: '1x9 stale'}
      - {series: 'hadelect_member_info{job="pool", instance="service", member="cm2:51450", command="hadelect"}', values: '_x10 1x20'}
      - {series: 'hadelect_is_leader{job="pool", instance="cm1"}', values: '1x10 0x19'}
      - {series: 'hadelect_is_leader{job="pool", instance="cm1-v6"}', values: '1x10 0x19'}
      - {series: 'hadelect_is_leader{job="pool", instance="cm2"}', values: '0x10 1x19'}
      - {series: 'hadelect_is_leader{job="pool", instance="service"}', values: '1x30'}
      - {series: 'hadelect_controllee_restarts_total{job="pool", instance="cm1", cause="exit"}', values: '0x4 1x25'}
      - {series: 'hadelect_controllee_restarts_total{job="pool", instance="cm1-v6", cause="exit"}', values: '0x4 1x25'}
      - {series: 'hadelect_controllee_restarts_total{job="pool", instance="cm2", cause="exit"}', values: '9x25 10x4'}
      - {series: 'hadelect_controllee_restarts_total{job="pool", instance="service", cause="exit"}', values: '0x4 1x4 9x15 10x4'}
      - {series: 'hadelect_role_transitions_total{job="pool", instance="service", cause="notice", to="LEADER"}', values: '0x9 8x20'}
      - {series: 'hadelect_controllee_check_failures_total{job="pool", instance="service"}', values: '0x9 3x20'}
      - {series: 'hadelect_hook_failures_total{job="pool", instance="service", hook="pre_start"}', values: '0x9 3x20'}
      - {series: 'hadelect_member_info{job="twice", instance="cm1", member="cm1:51450", command="hadelect"}', values: '1x30'}
      - {series: 'hadelect_member_info{job="twice", instance="cm1-v6", member="cm1:51450", command="hadelect"}', values: '1x30'}
      - {series: 'hadelect_controllee_restarts_total{job="twice", instance="cm1", cause="exit"}', values: '0x4 2x25'}
      - {series: 'hadelect_controllee_restarts_total{job="twice", instance="cm1-v6", cause="exit"}', values: '0x4 2x25'}
    promql_expr_test:
      - expr: 'group by (job, alertname) (last_over_time(ALERTS{alertstate="firing"}[30m]))'
        eval_time: 30m
        exp_samples: [{labels: '{job="twice", alertname="HadelectControlleeRestarts"}', value: 1}]

  - name: a fault of the whole pool names no member
    interval: 1m
    input_series:
      - {series: 'hadelect_member_info{job="pool", instance="cm1", member="cm1:51450", command="hadelect"}', values: '1x5'}
      - {series: 'hadelect_fault{job="pool", instance="cm1", name="needs_both_members", member="", severity="degraded", effect="none"}', values: '1x5'}
    promql_expr_test:
      - expr: 'group by (name, member) (ALERTS{alertname="HadelectDegraded", alertstate="firing"})'
        eval_time: 3m
        exp_samples: [{labels: '{name="needs_both_members"}', value: 1}]

  - name: flapping is four failures of a leader in an hour; three, or a day of maintenance, are not
    interval: 1m
    input_series:
      - {series: 'hadelect_role_transitions_total{job="flaps", instance="cm1", cause="notice", to="LEADER"}', values: '0x10 1x10 2x60'}
      - {series: 'hadelect_role_transitions_total{job="flaps", instance="cm2", cause="silence", to="LEADER"}', values: '5x15 6x10 7x60'}
      - {series: 'hadelect_role_transitions_total{job="three", instance="cm1", cause="notice", to="LEADER"}', values: '0x10 1x10 3x60'}
      - {series: 'hadelect_role_transitions_total{job="planned", instance="cm1", cause="handover", to="LEADER"}', values: '0+1x60'}
      - {series: 'hadelect_role_transitions_total{job="planned", instance="cm1", cause="cold_start", to="LEADER"}', values: '0 1x60'}
    promql_expr_test:
      - expr: 'count by (job) (last_over_time(ALERTS{alertname="HadelectFlapping"}[1h]))'
        eval_time: 59m
        exp_samples: [{labels: '{job="flaps"}', value: 1}]

  - name: one restart in place is not "again and again", two are
    interval: 1m
    input_series:
      - {series: 'hadelect_controllee_restarts_total{job="once", instance="cm1", cause="exit"}', values: '0x20 1x40'}
      - {series: 'hadelect_controllee_restarts_total{job="twice", instance="cm1", cause="exit"}', values: '0x20 1x5 2x40'}
      - {series: 'hadelect_controllee_restarts_total{job="hourly", instance="cm1", cause="exit"}', values: '7x20 8x16 9x20'}
    promql_expr_test:
      - expr: 'count by (job) (last_over_time(ALERTS{alertname="HadelectControlleeRestarts"}[1h]))'
        eval_time: 55m
        exp_samples: [{labels: '{job="twice"}', value: 1}]

  - name: everything else, once
    interval: 15s
    input_series:
      - {series: 'hadelect_controllee_up{job="pool", instance="cm2"}', values: '0x900'}
      - {series: 'hadelect_peer_controllee_up{job="pool", instance="cm2", peer="cm1"}', values: '0x900'}
      - {series: 'hadelect_peer_stop_failed{job="pool", instance="cm2", peer="cm1"}', values: '1x900'}
      - {series: 'hadelect_peer_up{job="pool", instance="cm2", peer="cm3"}', values: '0x900'}
      - {series: 'hadelect_peer_up{job="pool", instance="cm1", peer="cm2"}', values: '0x900'}
      - {series: 'hadelect_peer_up{job="pool", instance="cm3", peer="cm2"}', values: '1x900'}
      - {series: 'hadelect_redundancy{job="pool", instance="cm2"}', values: '0x900'}
      - {series: 'hadelect_config_mismatch{job="pool", instance="cm2", peer="cm1"}', values: '1x900'}
      - {series: 'hadelect_config_reload_failed{job="pool", instance="cm2"}', values: '1x900'}
      - {series: 'hadelect_paused_until_timestamp_seconds{job="pool", instance="cm2"}', values: '9000x900'}
      - {series: 'hadelect_replica_problem{job="pool", instance="cm2"}', values: '0x900'}
      - {series: 'hadelect_peer_replica_problem{job="pool", instance="cm2", peer="cm1"}', values: '1x900'}
      - {series: 'hadelect_peer_replica_unreachable{job="pool", instance="cm2", peer="cm1"}', values: '1x900'}
      - {series: 'hadelect_replica_lag_seconds{job="pool", instance="cm2"}', values: '90x900'}
      - {series: 'hadelect_peer_replica_lag_seconds{job="pool", instance="cm2", peer="cm1"}', values: '0x900'}
      - {series: 'hadelect_replica_asides_alarming{job="pool", instance="cm2"}', values: '1x900'}
      - {series: 'hadelect_peer_replica_warnings{job="pool", instance="cm2", peer="cm1"}', values: '1x900'}
      - {series: 'hadelect_certificate_expiry_timestamp_seconds{job="pool", instance="cm2"}', values: '86400x900'}
      - {series: 'hadelect_role_transitions_total{job="pool", instance="cm2", to="LEADER"}', values: '0x10 2x10 4x880'}
      - {series: 'hadelect_controllee_restarts_total{job="pool", instance="cm2", cause="exit"}', values: '0+1x900'}
      - {series: 'hadelect_controllee_check_failures_total{job="pool", instance="cm2"}', values: '0+1x900'}
      - {series: 'hadelect_hook_failures_total{job="pool", instance="cm2", hook="pre_start"}', values: '0+1x900'}
      - {series: 'hadelect_loop_lag_seconds_bucket{job="pool", instance="cm2", le="0.5"}', values: '0x900'}
      - {series: 'hadelect_loop_lag_seconds_bucket{job="pool", instance="cm2", le="1.0"}', values: '0+1x900'}
      - {series: 'hadelect_loop_lag_seconds_bucket{job="pool", instance="cm2", le="+Inf"}', values: '0+1x900'}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing"})'
        eval_time: 65m
        exp_samples:
          - {labels: '{alertname="HadelectBlind"}', value: 1}
          - {labels: '{alertname="HadelectUsersNotServed"}', value: 1}
          - {labels: '{alertname="HadelectControlleeDown"}', value: 1}
          - {labels: '{alertname="HadelectStopFailed"}', value: 1}
          - {labels: '{alertname="HadelectPeerDown"}', value: 1}
          - {labels: '{alertname="HadelectLinkDown"}', value: 1}
          - {labels: '{alertname="HadelectRedundancyLost"}', value: 1}
          - {labels: '{alertname="HadelectControlleeRestarts"}', value: 1}
          - {labels: '{alertname="HadelectCheckFailing"}', value: 1}
          - {labels: '{alertname="HadelectHookFailing"}', value: 1}
          - {labels: '{alertname="HadelectConfigDrift"}', value: 1}
          - {labels: '{alertname="HadelectReloadFailed"}', value: 1}
          - {labels: '{alertname="HadelectPausedTooLong"}', value: 1}
          - {labels: '{alertname="HadelectLoopStalled"}', value: 1}
          - {labels: '{alertname="HadelectReplicaProblem"}', value: 1}
          - {labels: '{alertname="HadelectReplicaBehind"}', value: 1}
          - {labels: '{alertname="HadelectReplicationCut"}', value: 1}
          - {labels: '{alertname="HadelectReplicaAside"}', value: 1}
          - {labels: '{alertname="HadelectReplicaWarning"}', value: 1}
          - {labels: '{alertname="HadelectCertificateExpires"}', value: 1}
      - expr: 'count(ALERTS{alertname="HadelectFlapping", alertstate="firing"})'
        eval_time: 20m
        exp_samples: [{labels: '{}', value: 1}]

  - name: coming failures are announced, and a short-lived certificate only when its renewal is late
    interval: 1m
    input_series:
      - {series: 'hadelect_certificate_expiry_timestamp_seconds{job="pool", instance="cm1"}', values: '3600x60'}
      - {series: 'hadelect_certificate_warning_timestamp_seconds{job="pool", instance="cm1"}', values: '2700x60'}
      - {series: 'hadelect_fault{job="pool", instance="cm1", name="disk_filling", member="cm2", severity="warning", effect="none"}', values: '1x60'}
    promql_expr_test:
      - expr: 'count by (alertname) (ALERTS{alertstate="firing", severity="warning"})'
        eval_time: 40m
        exp_samples: [{labels: '{alertname="HadelectFailureAhead"}', value: 1}]
      - expr: 'count(ALERTS{alertname="HadelectCertificateExpires", alertstate="firing"})'
        eval_time: 50m
        exp_samples: [{labels: '{}', value: 1}]

  - name: one of two pools is down as a whole, though a replication daemon of it answers
    interval: 15s
    input_series:
      - {series: 'hadelect_is_leader{job="down", instance="cm1"}', values: '1x20 stale'}
      - {series: 'hadelect_is_leader{job="down", instance="cm2"}', values: '0x20 stale'}
      - {series: 'hadelect_build_info{job="down", instance="cm2:9461"}', values: '1x200'}
      - {series: 'hadelect_is_leader{job="up", instance="cm1"}', values: '1x200'}
    promql_expr_test:
      - expr: 'count by (alertname, job) (ALERTS{alertstate="firing"})'
        eval_time: 5m
        exp_samples: []
      - expr: 'count by (alertname, job) (ALERTS{alertstate="firing"})'
        eval_time: 7m
        exp_samples:
          - {labels: '{alertname="HadelectBlind", job="down"}', value: 1}

  - name: all HADs are down, and only replication daemons have ever answered
    interval: 15s
    input_series:
      - {series: 'hadelect_build_info{job="pool", instance="cm1:9461"}', values: '1x20'}
    alert_rule_test:
      - eval_time: 2m
        alertname: HadelectBlind
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: "no HAD of any pool answers a scrape"
              description: "Either all are down, or HAD_HTTP_ADDRESS is not reachable from Prometheus."

  - name: a long pause says who asked for it, why and until when
    interval: 47s
    input_series:
      - {series: 'hadelect_paused_until_timestamp_seconds{job="pool", holder="cm1", because="switch (alice)"}', values: '7200x100'}
    alert_rule_test:
      - eval_time: 62m
        alertname: HadelectPausedTooLong
        exp_alerts:
          - exp_labels: {severity: warning, job: pool, holder: cm1, because: switch (alice)}
            exp_annotations:
              summary: "pool: the pool has been paused or disabled for an hour"
              description: "cm1 keeps the scheduler until 1970-01-01 02:00:00 +0000 UTC: switch (alice). `hadelect resume` or `hadelect enable` ends it."

  - name: only saved copies that may hold lost changes alarm
    interval: 15s
    input_series:
      - {series: 'hadelect_replica_asides{job="pool", instance="cm1"}', values: '2x10'}
      - {series: 'hadelect_replica_asides_alarming{job="pool", instance="cm1"}', values: '0x10'}
      - {series: 'hadelect_replica_asides{job="pool", instance="cm2"}', values: '2x10'}
      - {series: 'hadelect_replica_asides_alarming{job="pool", instance="cm2"}', values: '1x10'}
    promql_expr_test:
      - expr: 'count by (instance) (ALERTS{alertname="HadelectReplicaAside"})'
        eval_time: 2m
        exp_samples: [{labels: '{instance="cm2"}', value: 1}]

  - name: an unknown lag is not called a year
    interval: 15s
    input_series:
      - {series: 'hadelect_replica_lag_seconds{job="pool", instance="cm1"}', values: '31622400x10'}
    alert_rule_test:
      - alertname: HadelectReplicaBehind
        eval_time: 2m
        exp_alerts:
          - exp_labels: {severity: warning, job: pool, instance: cm1}
            exp_annotations:
              summary: "pool: a failover to cm1 now would lose an unknown amount of changes"
              description: "`hadelect state list` there shows what it waits for."

  - name: users are not served if those who see a leader say so, or if no scheduler runs
    interval: 1m
    input_series:
      - {series: 'hadelect_users_served{job="mute", instance="cm1"}', values: '0x70'}
      - {series: 'hadelect_leaders_seen{job="mute", instance="cm1"}', values: '1x70'}
      - {series: 'hadelect_controllee_up{job="mute", instance="cm1"}', values: '1x70'}
      - {series: 'hadelect_pool_status{job="mute", instance="cm1"}', values: '1x70'}
      - {series: 'hadelect_fault{job="mute", instance="cm1", name="users_not_served", member="cm1:51450", severity="degraded", effect="outage"}', values: '1x70'}
      - {series: 'hadelect_users_served{job="mute", instance="cm2"}', values: '1x70'}
      - {series: 'hadelect_leaders_seen{job="mute", instance="cm2"}', values: '0x70'}
      - {series: 'hadelect_users_served{job="cut", instance="cm1"}', values: '1x70'}
      - {series: 'hadelect_leaders_seen{job="cut", instance="cm1"}', values: '1x70'}
      - {series: 'hadelect_users_served{job="cut", instance="cm2"}', values: '0x70'}
      - {series: 'hadelect_leaders_seen{job="cut", instance="cm2"}', values: '0x70'}
      - {series: 'hadelect_controllee_up{job="mixed", instance="cm1"}', values: '1x70'}
      - {series: 'hadelect_leaders_seen{job="mixed", instance="cm1"}', values: '1x70'}
      - {series: 'hadelect_users_served{job="mixed", instance="cm2"}', values: '0x70'}
      - {series: 'hadelect_leaders_seen{job="mixed", instance="cm2"}', values: '0x70'}
      - {series: 'hadelect_controllee_up{job="mixed", instance="cm2"}', values: '0x70'}
      - {series: 'hadelect_controllee_up{job="old", instance="cm1"}', values: '0x70'}
      - {series: 'hadelect_leaders_seen{job="old", instance="cm1"}', values: '1x70'}
    promql_expr_test:
      - expr: 'group by (job, alertname) (last_over_time(ALERTS{alertstate="firing", alertname!="HadelectBlind"}[5m]))'
        eval_time: 5m
        exp_samples:
          - {labels: '{job="mute", alertname="HadelectUsersNotServed"}', value: 1}
          - {labels: '{job="old", alertname="HadelectUsersNotServed"}', value: 1}
          - {labels: '{job="old", alertname="HadelectControlleeDown"}', value: 1}

  - name: a text has the fault's name, and the command for its pool
    interval: 1m
    input_series:
      - {series: 'hadelect_member_info{job="q", instance="cm1", member="cm1:51450", command="hadelect --pool-name queue"}', values: '1x70'}
      - {series: 'hadelect_users_served{job="q", instance="cm1"}', values: '0x70'}
      - {series: 'hadelect_leaders_seen{job="q", instance="cm1"}', values: '1x70'}
      - {series: 'hadelect_fault{job="q", instance="cm1", name="start_refused", member="cm1:51450", severity="critical", effect="outage"}', values: '1x70'}
      - {series: 'hadelect_fault{job="q", instance="cm1", name="disk_full", member="cm2:51450", severity="degraded", effect="last_resort"}', values: '1x70'}
      - {series: 'hadelect_member_info{job="other", instance="cm1", member="cm1:51450", command="hadelect"}', values: '1x70'}
    alert_rule_test:
      - alertname: HadelectUsersNotServed
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: critical, job: q}
            exp_annotations:
              summary: "q: users are not served"
              description: "`hadelect --pool-name queue status` names the cause. See `hadelect --pool-name queue help start_refused`."
      - alertname: HadelectDegraded
        eval_time: 3m
        exp_alerts:
          - exp_labels: {severity: warning, job: q, name: disk_full, member: "cm2:51450"}
            exp_annotations:
              summary: "q: the pool is degraded: disk_full on cm2:51450"
              description: "`hadelect --pool-name queue status` shows the fault. See `hadelect --pool-name queue help disk_full`."

  - name: a split between two scrapes
    interval: 1m
    input_series:
      - {series: 'hadelect_users_served{job="new", instance="cm1"}', values: '1x70'}
      - {series: 'hadelect_fault{job="new", instance="cm1", name="split_brain_ended", member="", severity="note", effect="none"}', values: '_ _ 1x10'}
      - {series: 'hadelect_users_served{job="removed", instance="cm1"}', values: '1x70'}
      - {series: 'hadelect_split_brain_total{job="removed", instance="cm1"}', values: '0 0 1x10'}
    promql_expr_test:
      - expr: 'group by (job, alertname) (last_over_time(ALERTS{alertstate="firing", alertname!="HadelectBlind"}[5m]))'
        eval_time: 5m
        exp_samples:
          - {labels: '{job="new", alertname="HadelectSplitBrain"}', value: 1}

  - name: a drain with a reboot, and a pause, raise nothing for an hour
    interval: 1m
    input_series:
      - {series: 'hadelect_users_served{job="drain", instance="cm1"}', values: '1x70'}
      - {series: 'hadelect_pool_status{job="drain", instance="cm1"}', values: '1x70'}
      - {series: 'hadelect_redundancy{job="drain", instance="cm1"}', values: '0x70'}
      # cm2 is off from minute 10 to 20, and then neither ready nor in touch with the witness.
      - {series: 'hadelect_peer_up{job="drain", instance="cm1", peer="cm2:51450"}', values: '1x9 0x9 1x50'}
      - {series: 'hadelect_peer_drained{job="drain", instance="cm1", peer="cm2:51450"}', values: '1x9 0x9 1x50'}
      - {series: 'hadelect_peer_replica_problem{job="drain", instance="cm1", peer="cm2:51450"}', values: '0x19 1x50'}
      - {series: 'hadelect_peer_replica_lag_seconds{job="drain", instance="cm1", peer="cm2:51450"}', values: '0x19 600x50'}
      - {series: 'hadelect_peer_replica_unreachable{job="drain", instance="cm1", peer="cm2:51450"}', values: '0x19 1x50'}
      - {series: 'hadelect_peer_up{job="drain", instance="cm1", peer="login:51450"}', values: '1x70'}
      - {series: 'hadelect_peer_up{job="drain", instance="cm2", peer="login:51450"}', values: '_x20 0x50'}
      - {series: 'hadelect_drained{job="drain", instance="cm2"}', values: '_x20 1x50'}
      - {series: 'hadelect_replica_problem{job="drain", instance="cm2"}', values: '_x20 1x50'}
      - {series: 'hadelect_fault{job="drain", instance="cm1", name="drained", member="cm2:51450", severity="degraded", effect="no_takeover"}', values: '1x19 stale _x5 1x45'}
      - {series: 'hadelect_fault{job="drain", instance="cm1", name="unreachable", member="cm2:51450", severity="degraded", effect="no_takeover"}', values: '_x10 1x9 stale'}
      - {series: 'hadelect_fault{job="drain", instance="cm1", name="member_starting", member="cm2:51450", severity="degraded", effect="no_takeover"}', values: '_x20 1x5 stale'}
      - {series: 'hadelect_fault{job="drain", instance="cm1", name="munge_fails", member="cm2:51450", severity="degraded", effect="last_resort"}', values: '_x26 1x45'}
      - {series: 'hadelect_users_served{job="pause", instance="cm1"}', values: '1x70'}
      - {series: 'hadelect_pool_status{job="pause", instance="cm1"}', values: '1x70'}
      - {series: 'hadelect_redundancy{job="pause", instance="cm1"}', values: '0x70'}
      - {series: 'hadelect_paused{job="pause", instance="cm1"}', values: '1x70'}
      - {series: 'hadelect_paused_until_timestamp_seconds{job="pause", instance="cm1"}', values: '9000x70'}
      - {series: 'hadelect_fault{job="pause", instance="cm1", name="paused", member="", severity="degraded", effect="none"}', values: '1x70'}
    promql_expr_test:
      - expr: 'group by (job, alertname) (last_over_time(ALERTS{alertstate="firing", alertname!="HadelectBlind"}[59m]))'
        eval_time: 59m
        exp_samples: []
      - expr: 'group by (job, alertname) (last_over_time(ALERTS{alertstate="firing", alertname!="HadelectBlind"}[62m]))'
        eval_time: 62m
        exp_samples:
          - {labels: '{job="drain", alertname="HadelectDrainedTooLong"}', value: 1}
          - {labels: '{job="pause", alertname="HadelectPausedTooLong"}', value: 1}

  - name: a drain hides no other fault
    interval: 1m
    input_series:
      - {series: 'hadelect_peer_up{job="pool", instance="cm1", peer="cm2:51450"}', values: '1x70'}
      - {series: 'hadelect_peer_drained{job="pool", instance="cm1", peer="cm2:51450"}', values: '1x70'}
      - {series: 'hadelect_peer_replica_warnings{job="pool", instance="cm1", peer="cm2:51450"}', values: '1x70'}
      - {series: 'hadelect_peer_up{job="pool", instance="cm1", peer="login:51450"}', values: '0x70'}
      - {series: 'hadelect_fault{job="pool", instance="cm1", name="foreign_scheduler", member="cm2:51450", severity="degraded", effect="no_takeover"}', values: '1x70'}
      - {series: 'hadelect_fault{job="pool", instance="cm1", name="saved_copy_alarm", member="cm2:51450", severity="degraded", effect="none"}', values: '1x70'}
      - {series: 'hadelect_fault{job="pool", instance="cm1", name="munge_fails", member="cm3:51450", severity="degraded", effect="last_resort"}', values: '1x70'}
      # The witness has not heard that the drain is over.
      - {series: 'hadelect_peer_up{job="ended", instance="cm1", peer="cm2:51450"}', values: '1x70'}
      - {series: 'hadelect_peer_drained{job="ended", instance="cm1", peer="cm2:51450"}', values: '0x70'}
      - {series: 'hadelect_peer_up{job="ended", instance="login", peer="cm2:51450"}', values: '0x70'}
      - {series: 'hadelect_peer_drained{job="ended", instance="login", peer="cm2:51450"}', values: '0x70'}
      - {series: 'hadelect_fault{job="ended", instance="login", name="drained", member="cm2:51450", severity="degraded", effect="no_takeover"}', values: '1x70'}
    promql_expr_test:
      - expr: 'group by (job, alertname, name) (last_over_time(ALERTS{alertstate="firing", alertname!="HadelectBlind"}[5m]))'
        eval_time: 5m
        exp_samples:
          - {labels: '{job="pool", alertname="HadelectPeerDown"}', value: 1}
          - {labels: '{job="pool", alertname="HadelectReplicaWarning"}', value: 1}
          - {labels: '{job="pool", alertname="HadelectDegraded", name="foreign_scheduler"}', value: 1}
          - {labels: '{job="pool", alertname="HadelectDegraded", name="munge_fails"}', value: 1}
          - {labels: '{job="ended", alertname="HadelectLinkDown"}', value: 1}

  - name: one fault raises one alert
    interval: 1m
    input_series:
      - {series: 'hadelect_member_info{job="aside", instance="cm2", member="cm2:51450", command="hadelect"}', values: '1x70'}
      - {series: 'hadelect_users_served{job="aside", instance="cm2"}', values: '1x70'}
      - {series: 'hadelect_pool_status{job="aside", instance="cm2"}', values: '1x70'}
      - {series: 'hadelect_member_info{job="down", instance="cm2", member="cm2:51450", command="hadelect"}', values: '1x70'}
      - {series: 'hadelect_users_served{job="down", instance="cm2"}', values: '1x70'}
      - {series: 'hadelect_pool_status{job="down", instance="cm2"}', values: '1x70'}
      - {series: 'hadelect_member_info{job="foreign", instance="cm2", member="cm2:51450", command="hadelect"}', values: '1x70'}
      - {series: 'hadelect_users_served{job="foreign", instance="cm2"}', values: '1x70'}
      - {series: 'hadelect_pool_status{job="foreign", instance="cm2"}', values: '1x70'}
      - {series: 'hadelect_replica_warnings{job="aside", instance="cm2"}', values: '1x70'}
      - {series: 'hadelect_replica_asides_alarming{job="aside", instance="cm2"}', values: '1x70'}
      - {series: 'hadelect_replica_warnings{job="aside", instance="cm2:9461"}', values: '1x70'}
      - {series: 'hadelect_replica_asides_alarming{job="aside", instance="cm2:9461"}', values: '1x70'}
      - {series: 'hadelect_replica_had_up{job="aside", instance="cm2:9461"}', values: '1x70'}
      - {series: 'hadelect_peer_replica_warnings{job="aside", instance="cm1", peer="cm2:51450"}', values: '1x70'}
      - {series: 'hadelect_fault{job="aside", instance="cm1", name="saved_copy_alarm", member="cm2:51450", severity="degraded", effect="none"}', values: '1x70'}
      - {series: 'hadelect_replica_problem{job="down", instance="cm2"}', values: '1x70'}
      - {series: 'hadelect_peer_replica_problem{job="down", instance="cm1", peer="cm2:51450"}', values: '1x70'}
      - {series: 'hadelect_fault{job="down", instance="cm1", name="replication_down", member="cm2:51450", severity="degraded", effect="no_takeover"}', values: '1x70'}
      - {series: 'hadelect_foreign_controllee{job="foreign", instance="cm2"}', values: '1x70'}
      - {series: 'hadelect_fault{job="foreign", instance="cm1", name="foreign_scheduler", member="cm2:51450", severity="degraded", effect="no_takeover"}', values: '1x70'}
    promql_expr_test:
      - expr: 'group by (job, alertname, instance) (last_over_time(ALERTS{alertstate="firing", alertname!="HadelectBlind"}[5m]))'
        eval_time: 5m
        exp_samples:
          - {labels: '{job="aside", alertname="HadelectReplicaAside", instance="cm2"}', value: 1}
          - {labels: '{job="down", alertname="HadelectReplicaProblem", instance="cm2"}', value: 1}
          - {labels: '{job="foreign", alertname="HadelectForeignScheduler", instance="cm2"}', value: 1}

  - name: each loss of jobs has its own alert, which ends with the note; cm1 has missed the second loss
    interval: 1m
    input_series:
      - {series: 'hadelect_jobs_lost_timestamp_seconds{job="pool", instance="cm1"}', values: '0 1800000000x9'}
      - {series: 'hadelect_jobs_lost_timestamp_seconds{job="pool", instance="cm2"}', values: '0 1800000000x1 1800000120x7'}
      - {series: 'hadelect_fault{job="pool", instance="cm1", name="jobs_lost", severity="note", effect="none"}', values: '_ 1x4 stale'}
      - {series: 'hadelect_fault{job="pool", instance="cm2", name="jobs_lost", severity="note", effect="none"}', values: '_ 1x5 stale'}
    alert_rule_test:
      - {eval_time: 30s, alertname: HadelectJobsLost, exp_alerts: []}
      - eval_time: 2m
        alertname: HadelectJobsLost
        exp_alerts:
          - exp_labels: {job: pool, severity: warning, lost_at: "1800000000"}
            exp_annotations:
              summary: "pool: the scheduler may have lost jobs or other changes before 2027-01-15 08:00:00 +0000 UTC"
              description: "`hadelect lost` names the jobs, and says what to do. This alert ends after a day."
      - eval_time: 4m
        alertname: HadelectJobsLost
        exp_alerts:
          - exp_labels: {job: pool, severity: warning, lost_at: "1800000120"}
            exp_annotations:
              summary: "pool: the scheduler may have lost jobs or other changes before 2027-01-15 08:02:00 +0000 UTC"
              description: "`hadelect lost` names the jobs, and says what to do. This alert ends after a day."
      - {eval_time: 8m, alertname: HadelectJobsLost, exp_alerts: []}

  - name: the scheduler is down on the only member that is left
    interval: 1m
    input_series:
      - {series: 'hadelect_controllee_up{job="pool", instance="cm1"}', values: '0x2'}
    promql_expr_test:
      - {expr: 'count(ALERTS{alertname="HadelectControlleeDown", alertstate="firing"})', eval_time: 1m, exp_samples: [{labels: '{}', value: 1}]}
