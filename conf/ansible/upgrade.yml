# Installs a newer or an older package, and reboots if the system asks for that, or with -e reboot=true.
- name: Find the backup
  hosts: directors
  any_errors_fatal: true
  tasks:
    - name: Sort the directors by their roles
      ansible.builtin.import_tasks: tasks/roles.yml

    - name: Ask for the instances
      ansible.builtin.command: lvskeeper status vrrp -o json
      register: vrrp
      check_mode: false
      changed_when: false

    - name: Refuse directors whose VIP follows a database
      ansible.builtin.assert:
        that: not instances | selectattr("primary_only", "defined") | selectattr("primary_only") | list
        fail_msg: >-
          Nothing was changed. With primary_only, the database must move first, and this playbook cannot
          do that. Work on the replica by hand, switch the database over, and then work on the old primary.
        quiet: true
      vars:
        instances: "{{ ((vrrp.stdout or '{}') | from_json).instances | default([]) }}"

    - name: Wait until the director is ready
      ansible.builtin.import_tasks: tasks/ready.yml
      vars: {options: "--limit {{ trial_time }}"}

    - name: Bring the package
      ansible.builtin.import_tasks: tasks/package.yml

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
        - name: Refuse a package that cannot be installed here
          ansible.builtin.apt: &package {deb: /var/cache/lvskeeper.deb, allow_downgrade: true}
          when: "'upgrade' in due.stdout"
          check_mode: true
          changed_when: false

        - name: Work during a handover
          block:
            - name: Hand over
              ansible.builtin.command: lvskeeper handover --reason {{ due.stdout_lines | join(',') }}
              register: handover
              until: handover is succeeded # the peer may have only just come back
              changed_when: true

            - name: Install the package
              ansible.builtin.apt: *package
              when: "'upgrade' in due.stdout"

            - name: Stop if this version refuses the file, because it could not start
              ansible.builtin.command: lvskeeper check
              changed_when: false

            - name: Let Prometheus see the handover, so that the reboot fires no alert
              ansible.builtin.wait_for: {timeout: "{{ scrape_interval | int + 1 }}"}
              when: "'reboot' in due.stdout"

            - name: Reboot, which ends the handover
              ansible.builtin.reboot:
              when: "'reboot' in due.stdout"

            - name: End the handover
              ansible.builtin.command: lvskeeper handover --cancel
              when: "'reboot' not in due.stdout"
              changed_when: true
          rescue:
            - name: Stop, and leave the clients where they are
              ansible.builtin.fail:
                msg: >-
                  {{ inventory_hostname }} may still be handed over; `lvskeeper status` there shows it. Repair the
                  failure above, and then run `lvskeeper handover --cancel` there. Or put the previous package back,
                  and run this playbook with `-e ignore=handed_over`.

        - name: Wait until the director is ready
          ansible.builtin.import_tasks: tasks/ready.yml
