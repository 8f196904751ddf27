# For `promtool test rules`: each alert fires when it should, and a failover alone wakes nobody.
rule_files: [../../../monitoring/alerts.yml]
evaluation_interval: 15s
tests:
  - name: a failover alone fires a warning, and nothing critical
    interval: 15s
    input_series:
      - { series: 'interrex_founded{dataservice="alpha"}', values: 1x80 }
      - { series: 'interrex_primary{dataservice="alpha",member="db1"}', values: 1x4 0x76 }
      - { series: 'interrex_primary{dataservice="alpha",member="db2"}', values: 0x5 1x75 }
      - { series: 'interrex_failovers_total{dataservice="alpha",outcome="completed"}', values: 0x5 1x75 }
    alert_rule_test:
      - { eval_time: 1m15s, alertname: InterrexNoPrimary }
      - { eval_time: 2m, alertname: InterrexNoPrimary }
      - eval_time: 2m
        alertname: InterrexFailover
        exp_alerts:
          - exp_labels: { severity: warning, dataservice: alpha, outcome: completed }
            exp_annotations:
              summary: alpha has a new primary after a failure
              description: "`events` says why the last one failed."

  - name: an outage is one, and no dataservice that is being bootstrapped has it
    interval: 15s
    input_series:
      - { series: 'interrex_founded{dataservice="alpha"}', values: 1x20 }
      - { series: 'interrex_founded{dataservice="new"}', values: 0x20 }
      - { series: 'interrex_primary{dataservice="alpha",member="db1"}', values: 0x20 }
      - { series: 'interrex_primary{dataservice="alpha",member="db2"}', values: 0x20 }
      - { series: 'interrex_primary{dataservice="new",member="db1"}', values: 0x20 }
    alert_rule_test:
      - eval_time: 1m
        alertname: InterrexNoPrimary
        exp_alerts:
          - exp_labels: { severity: critical, dataservice: alpha }
            exp_annotations:
              summary: "Nobody can write: alpha has no primary"
              description: A failover takes less than this. `ls` says what keeps it from a successor.

  - name: agents that are all silent are one, and a single one is not
    interval: 15s
    input_series:
      - { series: 'interrex_founded{dataservice="alpha"}', values: 1x20 }
      - { series: 'interrex_founded{dataservice="beta"}', values: 1x20 }
      - { series: 'interrex_member_agent_up{dataservice="alpha",member="db1"}', values: 0x20 }
      - { series: 'interrex_member_agent_up{dataservice="alpha",member="db2"}', values: 0x20 }
      - { series: 'interrex_member_agent_up{dataservice="beta",member="db1"}', values: 0x20 }
      - { series: 'interrex_member_agent_up{dataservice="beta",member="db2"}', values: 1x20 }
    alert_rule_test:
      - eval_time: 2m
        alertname: InterrexNobodyHeard
        exp_alerts:
          - exp_labels: { severity: critical, dataservice: alpha }
            exp_annotations:
              summary: No agent of alpha is heard
              description: All its hosts are down, or cannot reach the coordinator.

  - name: members that are out bring the next failure closer to an outage
    interval: 1m
    input_series:
      - { series: 'interrex_founded{dataservice="alpha"}', values: 1x20 }
      - { series: 'interrex_founded{dataservice="single"}', values: 1x20 }
      - { series: 'interrex_member_never_primary{dataservice="alpha",member="db1"}', values: 0x20 }
      - { series: 'interrex_member_never_primary{dataservice="alpha",member="db2"}', values: 0x20 }
      - { series: 'interrex_member_never_primary{dataservice="alpha",member="db3"}', values: 1x20 }
      - { series: 'interrex_member_never_primary{dataservice="single",member="db1"}', values: 0x20 }
      - { series: 'interrex_member_state{dataservice="alpha",member="db1",state="online"}', values: 1x20 }
      - { series: 'interrex_member_state{dataservice="alpha",member="db2",state="online"}', values: 0x20 }
      - { series: 'interrex_member_state{dataservice="alpha",member="db2",state="failed"}', values: 1x20 }
      - { series: 'interrex_member_state{dataservice="alpha",member="db3",state="online"}', values: 1x20 }
      - { series: 'interrex_member_state{dataservice="single",member="db1",state="online"}', values: 1x20 }
    alert_rule_test:
      - eval_time: 10m
        alertname: InterrexNobodyCanTakeOver
        exp_alerts:
          - exp_labels: { severity: critical, dataservice: alpha }
            exp_annotations:
              summary: The next failure in alpha is an outage
              description: No replica that may be the primary is ONLINE. `recover` brings the others back.
      - eval_time: 10m
        alertname: InterrexMemberOut
        exp_alerts:
          - exp_labels: { severity: warning, dataservice: alpha, member: db2, state: failed }
            exp_annotations:
              summary: db2 of alpha is failed
              description: "`datasource db2 recover` brings it back. `ls` says why it is out."

  - name: problems are named by their code, the pressing ones at once
    interval: 1m
    input_series:
      - { series: 'interrex_problem{dataservice="alpha",member="",code="commits-wait"}', values: 1x20 }
      - { series: 'interrex_problem{dataservice="alpha",member="db2",code="replay-paused"}', values: 1x20 }
      - { series: 'interrex_problem{dataservice="alpha",member="db1",code="disk-full"}', values: 1x20 }
      - { series: 'interrex_problem{dataservice="alpha",member="db1",code="writes-lost"}', values: 1x20 }
      - { series: 'interrex_problem{dataservice="alpha",member="db3",code="failed-over-to"}', values: 1x20 }
      - { series: 'interrex_member_state{dataservice="alpha",member="db3",state="shunned"}', values: 1x20 }
    alert_rule_test:
      - eval_time: 1m
        alertname: InterrexCommitsHang
        exp_alerts:
          - exp_labels: { severity: critical, dataservice: alpha, code: commits-wait }
            exp_annotations:
              summary: Commits hang in alpha (commits-wait)
              description: Clients are connected, and their commits get no answer. `ls` says what they wait for.
      - eval_time: 2m
        alertname: InterrexDiskFull
        exp_alerts:
          - exp_labels: { severity: critical, dataservice: alpha, member: db1, code: disk-full }
            exp_annotations:
              summary: A disk of db1 in alpha is full
              description: PostgreSQL stops when it cannot write its log. Never delete files in pg_wal.
      - eval_time: 1m
        alertname: InterrexWritesLost
        exp_alerts:
          - exp_labels: { severity: warning, dataservice: alpha, member: db1, code: writes-lost }
            exp_annotations:
              summary: alpha may have lost writes of db1
              description: "`ls` says what is known of them. Retrieve the data you need, then run `datasource MEMBER acknowledge`."
      - { eval_time: 10m, alertname: InterrexProblem }
      - eval_time: 16m
        alertname: InterrexProblem
        exp_alerts:
          - exp_labels: { severity: warning, dataservice: alpha, member: db2, code: replay-paused }
            exp_annotations:
              summary: "alpha, db2: replay-paused"
              description: "`ls` says what it puts at risk, and which command ends it."

  - name: who does not answer is named
    interval: 1m
    input_series:
      - { series: 'up{job="interrex",instance="mon1:8787"}', values: 0x20 }
      - { series: 'interrex_dataservice_up{dataservice="beta"}', values: 0x20 }
      - { series: 'interrex_agent_polls_total{dataservice="alpha",host="db1",outcome="reply"}', values: 7x20 }
      - { series: 'interrex_agent_polls_total{dataservice="alpha",host="db2",outcome="reply"}', values: 0+60x20 }
    alert_rule_test:
      - eval_time: 5m
        alertname: InterrexCoordinatorSilent
        exp_alerts:
          - exp_labels: { severity: critical, job: interrex, instance: "mon1:8787" }
            exp_annotations:
              summary: The coordinator does not answer
              description: The primary continues, and nobody replaces it if it fails. Prometheus' list of targets has the error.
          - exp_labels: { severity: critical, dataservice: beta }
            exp_annotations:
              summary: The coordinator does not answer for beta
              description: The primary continues, and nobody replaces it if it fails. Prometheus' list of targets has the error.
      - eval_time: 5m
        alertname: InterrexAgentCutOff
        exp_alerts:
          - exp_labels: { severity: warning, dataservice: alpha, host: db1, outcome: reply }
            exp_annotations:
              summary: The agent of db1 in alpha gets no answer from the coordinator
              description: "`rex agent --config /etc/interrex/agent.toml --check` on that host says why."

  - name: a lost coordinator whose standby has taken over wakes nobody
    interval: 1m
    input_series:
      - { series: 'up{job="interrex",instance="mon1:8787"}', values: 0x10 }
      - { series: 'interrex_standby_up{dataservice="alpha",standby="mon1:8787"}', values: 0x10 }
    alert_rule_test:
      - { eval_time: 6m, alertname: InterrexCoordinatorSilent, exp_alerts: [] }
      - eval_time: 6m
        alertname: InterrexStandbyMissing
        exp_alerts:
          - exp_labels: { severity: warning, dataservice: alpha, standby: "mon1:8787" }
            exp_annotations:
              summary: The standby coordinator of alpha has no current copy
              description: Failovers work, until the other coordinator is lost too. Look at mon1:8787.

  - name: an alert about age names the age
    interval: 1m
    input_series:
      - { series: 'interrex_member_lag_seconds{dataservice="alpha",member="db2"}', values: 90x20 }
      - { series: 'interrex_policy{dataservice="alpha",policy="automatic"}', values: 0x80 }
      - { series: 'interrex_webhook_oldest_pending_timestamp_seconds{dataservice="alpha"}', values: 0x80 }
    alert_rule_test:
      - eval_time: 6m
        alertname: InterrexReplicaBehind
        exp_alerts:
          - exp_labels: { severity: warning, dataservice: alpha, member: db2 }
            exp_annotations:
              summary: db2 of alpha is 1m 30s behind
              description: Its readers see old data, and a failover to it could lose writes.
      - eval_time: 70m
        alertname: InterrexNotAutomatic
        exp_alerts:
          - exp_labels: { severity: warning, dataservice: alpha, policy: automatic }
            exp_annotations:
              summary: alpha would not fail over automatically
              description: "Its policy is manual or maintenance. `set policy automatic` ends that."
      - eval_time: 20m
        alertname: InterrexWebhooksWait
        exp_alerts:
          - exp_labels: { severity: warning, dataservice: alpha }
            exp_annotations:
              summary: Webhooks of alpha do not arrive
              description: The oldest event has waited for 20m 0s.

  - name: a site is out, and backups fail
    interval: 1m
    input_series:
      - { series: 'interrex_site_members_online{dataservice="alpha",site="west"}', values: 0x30 }
      - { series: 'interrex_site_members_online{dataservice="alpha",site="east"}', values: 2x30 }
      - { series: 'interrex_backup_age_seconds{dataservice="alpha"}', values: 93600+60x30 }
      - { series: 'interrex_backup_max_age_seconds{dataservice="alpha"}', values: 93600x30 }
      - { series: 'interrex_backup_failed{dataservice="alpha"}', values: 1x30 }
      - { series: 'interrex_backup_running{dataservice="alpha"}', values: 0x20 1x10 }
    alert_rule_test:
      - eval_time: 5m
        alertname: InterrexSiteOut
        exp_alerts:
          - exp_labels: { severity: critical, dataservice: alpha, site: west }
            exp_annotations:
              summary: No member of alpha in site west is ONLINE
              description: "The site, or the link to it, is down. `ls` says what to run."
      - eval_time: 20m
        alertname: InterrexBackupOld
        exp_alerts:
          - exp_labels: { severity: warning, dataservice: alpha }
            exp_annotations:
              summary: alpha has no recent backup
              description: "`backups` shows the last ones, and `backup` makes one."
      - eval_time: 18m
        alertname: InterrexBackupFailed
        exp_alerts:
          - exp_labels: { severity: warning, dataservice: alpha }
            exp_annotations:
              summary: The last backup of alpha has failed
              description: "`backups` says why."
      - { eval_time: 25m, alertname: InterrexBackupFailed, exp_alerts: [] }

  - name: connectors' certificates
    interval: 1m
    input_series:
      - series: 'interrex_agent_connector_certificate_end_timestamp_seconds{dataservice="alpha",host="app1",source="dataservice"}'
        values: 3888000x30
      - series: 'interrex_agent_connector_certificate_end_timestamp_seconds{dataservice="alpha",host="app2",source="operator"}'
        values: 1123200x30
      - series: 'interrex_agent_connector_certificate_end_timestamp_seconds{dataservice="alpha",host="app3",source="self-signed"}'
        values: 315360000x30
    alert_rule_test:
      - { eval_time: 10m, alertname: InterrexConnectorCertificate, exp_alerts: [] }
      - eval_time: 20m
        alertname: InterrexConnectorCertificate
        exp_alerts:
          - exp_labels: { severity: warning, dataservice: alpha, host: app2, source: operator }
            exp_annotations:
              summary: Clients that verify the connector of app2 in alpha fail, or soon will
              description: "Its certificate ends within 14 days, or is self-signed. `rex agent --check` on that host says why."
          - exp_labels: { severity: warning, dataservice: alpha, host: app3, source: self-signed }
            exp_annotations:
              summary: Clients that verify the connector of app3 in alpha fail, or soon will
              description: "Its certificate ends within 14 days, or is self-signed. `rex agent --check` on that host says why."
