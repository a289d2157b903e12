# Brings lvskeeper.conf.j2 to the pair. A file that breaks the backup never reaches the master.
- name: Find the backup
  hosts: directors
  any_errors_fatal: true
  tasks:
    - name: Sort the directors by their roles
      ansible.builtin.import_tasks: tasks/roles.yml

- name: Change the file, on the backup first
  hosts: lvskeeper_backup,lvskeeper_master
  serial: 1
  tasks:
    - name: Bring the file
      ansible.builtin.import_tasks: tasks/file.yml

    - name: Find out whether an interrupted run has left a file that is not loaded
      ansible.builtin.command: lvskeeper status -o json
      when: file is not changed
      register: status
      check_mode: false
      changed_when: (status.stdout | from_json).changed_files | length > 0

    - name: Apply it
      when: file is changed or status is changed
      block:
        - name: Reload
          ansible.builtin.command: lvskeeper reload
          changed_when: true

        - name: Wait until the director is ready
          ansible.builtin.import_tasks: tasks/ready.yml
          vars: # the first two are normal while the files differ
            options: --limit {{ trial_time }} --ignore sync_cuts --ignore addresses_differ --ignore handed_over
      rescue:
        - name: Go back to the old file # noqa: no-handler (it must run before the failure below)
          ansible.builtin.shell: >-
            cat {{ file.backup_file | quote }} >/etc/lvskeeper/lvskeeper.conf && lvskeeper reload
          when: file is changed
          changed_when: true

        - name: Stop
          ansible.builtin.fail:
            msg: >-
              {{ inventory_hostname }} {{ "has its old file again" if file is changed else "keeps the new file" }}:
              {{ ansible_failed_result.stderr }}
