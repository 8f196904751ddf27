# Installs Interrex with PostgreSQL on Debian 13. docs/install/ansible.md explains it.
- name: The coordinator
  hosts: coordinator
  gather_facts: false
  become: true
  tasks:
    - name: Copy the packages
      ansible.builtin.copy:
        src: "{{ item }}"
        dest: /var/cache/
        mode: "0644"
      with_fileglob: "{{ interrex_packages }}/interrex*.deb"
      register: copied
    - name: Install them
      ansible.builtin.command: apt-get install -y {{ copied.results | map(attribute='dest') | join(' ') }}
      register: apt
      changed_when: "'0 upgraded, 0 newly installed' not in apt.stdout"
      environment: { DEBIAN_FRONTEND: noninteractive, LC_ALL: C }
    - name: Set it up
      ansible.builtin.command: rex coordinator setup --tls --apply --json
      register: setup
      changed_when: (setup.stdout | from_json).done | length > 0
    - name: Look for the dataservice
      ansible.builtin.command: rex --json --service {{ interrex_dataservice }} member ls
      register: known
      changed_when: false
      failed_when: known.rc != 0 and 'unknown-dataservice' not in known.stdout + known.stderr
    - name: Create it, with the first member as its primary
      ansible.builtin.command: >-
        rex create {{ interrex_dataservice }} --members {{ groups.members | join(',') }} --primary {{ groups.members[0] }}
        {{ ('--routers ' + groups.routers | join(',')) if groups.get('routers') else '' }} --join
      register: created
      when: known.rc != 0
      changed_when: true
      no_log: true

- name: Members and routers
  hosts: members:routers
  gather_facts: false
  become: true
  vars:
    coordinator: "{{ groups.coordinator[0] }}"
  tasks:
    - name: Copy the package
      ansible.builtin.copy:
        src: "{{ item }}"
        dest: /var/cache/
        mode: "0644"
      with_fileglob: "{{ interrex_packages }}/interrex_*.deb"
      register: copied
    - name: Install it, and PostgreSQL
      ansible.builtin.command: >-
        apt-get install -y {{ copied.results[-1].dest }}
        {{ 'postgresql' if 'members' in group_names else 'postgresql-client' }}
      register: apt
      changed_when: "'0 upgraded, 0 newly installed' not in apt.stdout"
      environment: { DEBIAN_FRONTEND: noninteractive, LC_ALL: C }
    - name: Look for its agent
      ansible.builtin.stat:
        path: /etc/interrex/agent.toml
      register: agent
    - name: Take this host's line
      ansible.builtin.set_fact:
        line: "{{ (hostvars[coordinator].created.stdout_lines | default([]) | select('match', '\\s*' + inventory_hostname + ' ')) | join }}"
      no_log: true
    - name: Make another, if an earlier run has ended before this host had joined
      ansible.builtin.command: rex --service {{ interrex_dataservice }} token create agent --host {{ inventory_hostname }} --join
      delegate_to: "{{ coordinator }}"
      register: another
      when: not agent.stat.exists and line == ''
      changed_when: true
      no_log: true
    - name: Join, or bring the agent up to date
      ansible.builtin.command:
        cmd: rex agent setup {{ '' if agent.stat.exists else '--join' }} --apply --json
        stdin: "{{ another.stdout | default(line) }}"
      register: setup
      changed_when: (setup.stdout | from_json).done | length > 0
