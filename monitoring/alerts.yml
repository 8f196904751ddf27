# Alerts for Prometheus. They need the coordinator's metrics; the last group needs those of the agents.
# `ls` in the console names the command that ends each problem, and docs/reference/problems.md explains it.
groups:
  - name: interrex
    rules:
      - alert: InterrexNoPrimary
        expr: |
          (sum by (dataservice) (interrex_primary) == 0) and on (dataservice) interrex_founded == 1
            unless on (dataservice) sum by (dataservice) (interrex_member_agent_up) == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "Nobody can write: {{ $labels.dataservice }} has no primary"
          description: A failover takes less than this. `ls` says what keeps it from a successor.

      - alert: InterrexNobodyHeard
        expr: (sum by (dataservice) (interrex_member_agent_up) == 0) and on (dataservice) interrex_founded == 1
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "No agent of {{ $labels.dataservice }} is heard"
          description: All its hosts are down, or cannot reach the coordinator.

      - alert: InterrexCommitsHang
        expr: |
          interrex_problem{code=~"commits-wait|commit-stalled|own-standby-names"} == 1
            unless on (dataservice, member, code) interrex_problem_info{severity="warning"}
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "Commits hang in {{ $labels.dataservice }} ({{ $labels.code }})"
          description: Clients are connected, and their commits get no answer. `ls` says what they wait for.

      - alert: InterrexWritesLost
        expr: interrex_problem_info{code="writes-lost", severity="critical"} == 1
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.dataservice }} has lost writes of {{ $labels.member }}"
          description: "`ls` says what is known of them. Retrieve the data you need, then run `datasource MEMBER acknowledge`."

      - alert: InterrexWritesLost
        expr: interrex_problem{code="writes-lost"} == 1 unless on (dataservice, member, code) interrex_problem_info{severity="critical"}
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.dataservice }} may have lost writes of {{ $labels.member }}"
          description: "`ls` says what is known of them. Retrieve the data you need, then run `datasource MEMBER acknowledge`."

      - alert: InterrexCriticalProblem
        # Every critical problem that has no alert of its own.
        expr: |
          interrex_problem_info{severity="critical", code!~"commits-wait|commit-stalled|own-standby-names|disk-full|writes-lost"} == 1
            unless on (dataservice) (sum by (dataservice) (interrex_primary) == 0 unless on (dataservice) interrex_watched == 1)
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "Clients of {{ $labels.dataservice }} may be unable to write ({{ $labels.code }})"
          description: "`ls` says why, and which command ends it."

      - alert: InterrexDiskFull
        expr: interrex_problem{code="disk-full"} == 1 unless on (dataservice, member, code) interrex_problem_info{severity="warning"}
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "A disk of {{ $labels.member }} in {{ $labels.dataservice }} is full"
          description: PostgreSQL stops when it cannot write its log. Never delete files in pg_wal.

      - alert: InterrexDiskFull
        expr: interrex_problem_info{code="disk-full", severity="warning"} == 1
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "A disk of the replica {{ $labels.member }} in {{ $labels.dataservice }} is full"
          description: PostgreSQL stops when it cannot write its log. Never delete files in pg_wal.

      - alert: InterrexNobodyCanTakeOver
        expr: |
          (sum by (dataservice) (interrex_member_state{state="online"} and on (dataservice, member) interrex_member_never_primary == 0) < 2)
            and on (dataservice) (count by (dataservice) (interrex_member_never_primary == 0) > 1)
            and on (dataservice) interrex_founded == 1
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "The next failure in {{ $labels.dataservice }} is an outage"
          description: No replica that may be the primary is ONLINE. `recover` brings the others back.

      - alert: InterrexCoordinatorSilent
        expr: |
          (up{job="interrex"} == 0 unless on (instance) label_replace(interrex_standby_up, "instance", "$1", "standby", "(.*)"))
          or interrex_dataservice_up == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "The coordinator does not answer{{ with $labels.dataservice }} for {{ . }}{{ end }}"
          description: The primary continues, and nobody replaces it if it fails. Prometheus' list of targets has the error.

      - alert: InterrexStandbyMissing
        expr: interrex_standby_up == 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "The standby coordinator of {{ $labels.dataservice }} has no current copy"
          description: "Failovers work, until the other coordinator is lost too. Look at {{ $labels.standby }}."

      - alert: InterrexMemberOut
        expr: interrex_member_state{state=~"failed|shunned"} == 1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.member }} of {{ $labels.dataservice }} is {{ $labels.state }}"
          description: "`datasource {{ $labels.member }} recover` brings it back. `ls` says why it is out."

      - alert: InterrexFailover
        expr: increase(interrex_failovers_total{outcome="completed"}[15m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.dataservice }} has a new primary after a failure"
          description: "`events` says why the last one failed."

      - alert: InterrexReplicaBehind
        expr: interrex_member_lag_seconds > 60
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.member }} of {{ $labels.dataservice }} is {{ $value | humanizeDuration }} behind"
          description: Its readers see old data, and a failover to it could lose writes.

      - alert: InterrexNotAutomatic
        expr: interrex_policy{policy="automatic"} == 0
        for: 1h
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.dataservice }} would not fail over automatically"
          description: "Its policy is manual or maintenance. `set policy automatic` ends that."

      - alert: InterrexSiteOut
        expr: interrex_site_members_online == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "No member of {{ $labels.dataservice }} in site {{ $labels.site }} is ONLINE"
          description: "The site, or the link to it, is down. `ls` says what to run."

      - alert: InterrexBackupOld
        expr: interrex_backup_age_seconds > interrex_backup_max_age_seconds
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.dataservice }} has no recent backup"
          description: "`backups` shows the last ones, and `backup` makes one."

      - alert: InterrexBackupFailed
        expr: interrex_backup_failed == 1 unless interrex_backup_running == 1
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "The last backup of {{ $labels.dataservice }} has failed"
          description: "`backups` says why."

      - alert: InterrexArchiveFailing
        expr: interrex_problem{code=~"archive-failing|archive-unavailable"} == 1
        for: 30s
        labels: { severity: warning }
        annotations:
          summary: "Archiving of {{ $labels.dataservice }} fails on {{ $labels.member }}"
          description: "`ls` says why, and `backups` which moments can still be recovered."

      - alert: InterrexArchiveGap
        expr: interrex_problem{code="archive-gap"} == 1
        for: 30s
        labels: { severity: warning }
        annotations:
          summary: "No backup of {{ $labels.dataservice }} can be recovered up to the present"
          description: "`backups` says what is missing, and `backup` makes a new one."

      - alert: InterrexWebhooksWait
        expr: time() - interrex_webhook_oldest_pending_timestamp_seconds > 900
        labels: { severity: warning }
        annotations:
          summary: "Webhooks of {{ $labels.dataservice }} do not arrive"
          description: The oldest event has waited for {{ $value | humanizeDuration }}.

      - alert: InterrexProblem
        # A member that is out has an alert of its own, InterrexMemberOut. So has the policy, InterrexNotAutomatic.
        expr: |
          interrex_problem{code!~"commits-wait|commit-stalled|disk-full|standby-missing|writes-lost|replica-behind|archive-failing|archive-unavailable|archive-gap|backup-old|backup-failed|not-automatic"} == 1
            unless on (dataservice, member, code) interrex_problem_info{severity="critical"}
            unless on (dataservice, member) interrex_member_state{state=~"failed|shunned"} == 1
            unless (interrex_problem{code="no-candidate"} and on (dataservice) ALERTS{alertname="InterrexNobodyCanTakeOver"})
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.dataservice }}{{ with $labels.member }}, {{ . }}{{ end }}: {{ $labels.code }}"
          description: "`ls` says what it puts at risk, and which command ends it."

  - name: interrex-agents
    rules:
      - alert: InterrexAgentCutOff
        expr: rate(interrex_agent_polls_total{outcome="reply"}[2m]) == 0
        for: 2m
        labels: { severity: warning }
        annotations:
          summary: "The agent of {{ $labels.host }} in {{ $labels.dataservice }} gets no answer from the coordinator"
          description: "`rex agent --config /etc/interrex/agent.toml --check` on that host says why."

      - alert: InterrexConnectorCertificate
        expr: |
          interrex_agent_connector_certificate_end_timestamp_seconds - time() < 14 * 86400
            or interrex_agent_connector_certificate_end_timestamp_seconds{source="self-signed"}
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "Clients that verify the connector of {{ $labels.host }} in {{ $labels.dataservice }} fail, or soon will"
          description: "Its certificate ends within 14 days, or is self-signed. `rex agent --check` on that host says why."
