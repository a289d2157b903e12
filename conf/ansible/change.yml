# Brings lvskeeper.conf.j2 to the pair. A file that breaks the backup never reaches the master.
- name: Find the backup
  hosts: directors
  any_errors_fatal: true
  tasks:
    - ansible.builtin.import_tasks: tasks/roles.yml

- name: Change the file, on the backup first
  hosts: lvskeeper_backup,lvskeeper_master
  serial: 1
  tasks:
    - ansible.builtin.import_tasks: tasks/file.yml

    - name: Find out whether an interrupted run has left a file that is not loaded
      ansible.builtin.command: lvskeeper status
      when: file is not changed
      register: status
      check_mode: false
      changed_when: "'the running configuration differs' in status.stdout"

    - name: Apply it
      when: file is changed or status is changed
      block:
        - name: Reload
          ansible.builtin.command: lvskeeper reload

        - ansible.builtin.import_tasks: tasks/ready.yml
          vars: # the first two are normal while the files differ
            options: --limit {{ trial_time }} --ignore sync_cuts --ignore addresses_differ --ignore handed_over
      rescue:
        - name: Go back to the old file
          ansible.builtin.shell: >-
            cat {{ file.backup_file | quote }} >/etc/lvskeeper/lvskeeper.conf && lvskeeper reload
          when: file is changed

        - name: Stop
          ansible.builtin.fail:
            msg: >-
              {{ inventory_hostname }} {{ "has its old file again" if file is changed else "keeps the new file" }}:
              {{ ansible_failed_result.stderr }}
