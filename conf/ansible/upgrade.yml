# Installs a new package, and reboots if the system asks for that, or with -e reboot=true.
- name: Find the backup
  hosts: directors
  any_errors_fatal: true
  tasks:
    - ansible.builtin.import_tasks: tasks/roles.yml
    - ansible.builtin.import_tasks: tasks/ready.yml
      vars: {options: "--limit {{ trial_time }}"}
    - ansible.builtin.import_tasks: tasks/package.yml

- name: Upgrade or reboot, the backup first
  hosts: lvskeeper_backup,lvskeeper_master
  serial: 1
  tasks:
    - name: Find out what is due
      ansible.builtin.shell: |
        new=$(dpkg-deb --field /var/cache/lvskeeper.deb Version)
        test "$new" = "$(dpkg-query -Wf '${Version}' lvskeeper)" || echo upgrade
        if {{ reboot | default(false) | bool | lower }} || test -e /run/reboot-required; then echo reboot; fi
      register: due
      check_mode: false
      changed_when: due.stdout != ''

    - name: Work on the director while its peer has the clients
      when: due is changed and not ansible_check_mode
      block:
        - name: Hand over
          ansible.builtin.command: lvskeeper handover --reason {{ due.stdout_lines | join(',') }}
          register: handover
          until: handover is succeeded # the peer may have only just come back

        - name: Upgrade
          ansible.builtin.apt: {deb: /var/cache/lvskeeper.deb}
          when: "'upgrade' in due.stdout"

        - name: Let Prometheus see the handover, so that the reboot fires no alert
          ansible.builtin.wait_for: {timeout: "{{ scrape_interval | int + 1 }}"}
          when: "'reboot' in due.stdout"

        - name: Reboot, which ends the handover
          ansible.builtin.reboot:
          when: "'reboot' in due.stdout"

        - name: End the handover
          ansible.builtin.command: lvskeeper handover --cancel
          when: "'reboot' not in due.stdout"

        - ansible.builtin.import_tasks: tasks/ready.yml
