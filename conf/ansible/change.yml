# Brings lvskeeper.conf.j2 to the pair. A file that breaks the backup never reaches the master.
- name: Find the backup
  hosts: directors
  any_errors_fatal: true
  tasks:
    - ansible.builtin.import_tasks: tasks/roles.yml

- name: Change the file, on the backup first
  hosts: backup,master
  serial: 1
  tasks:
    - ansible.builtin.import_tasks: tasks/file.yml

    - name: Apply it
      when: file is changed
      block:
        - name: Reload
          ansible.builtin.command: lvskeeper reload

        - ansible.builtin.import_tasks: tasks/ready.yml
          vars: # these two are normal while the files differ
            options: --limit 30s --ignore sync_cuts --ignore addresses_differ
      rescue:
        - name: Go back to the old file
          ansible.builtin.shell: >-
            cat {{ file.backup_file | quote }} >/etc/lvskeeper/lvskeeper.conf && lvskeeper reload

        - name: Stop
          ansible.builtin.fail:
            msg: "{{ inventory_hostname }} has its old file again: {{ ansible_failed_result.stderr }}"
