# Installs and joins new directors. On a running one, it changes neither the package nor the file.
- name: Install the directors
  hosts: directors
  any_errors_fatal: true
  tasks:
    - name: Make sure that all directors take part
      ansible.builtin.import_tasks: tasks/all.yml

    - name: Find out what the director has
      ansible.builtin.shell: |
        command -v lvskeeper >/dev/null && echo package
        sum=$(cksum /etc/lvskeeper/cluster/ca.pem) && echo "secrets $sum"
        systemctl --quiet is-active lvskeeper && echo running
        true
      register: has
      check_mode: false
      changed_when: has.stdout_lines | length < 3

    - name: Install the packages
      when: "'package' not in has.stdout and not ansible_check_mode"
      block:
        - name: Bring the package
          ansible.builtin.import_tasks: tasks/package.yml

        - name: Install conntrackd and openssl
          ansible.builtin.apt: {name: [conntrackd, openssl], cache_valid_time: 86400}

        - name: Disable conntrackd, because lvskeeper starts its own
          ansible.builtin.systemd: {name: conntrackd, enabled: false, state: stopped}

        - name: Install lvskeeper
          ansible.builtin.apt: {deb: /var/cache/lvskeeper.deb}

    - name: Give all directors new secrets unless they have the same
      vars:
        sums: "{{ groups.directors | map('extract', hostvars, ['has', 'stdout']) | map('regex_findall', 'secrets.*') | list }}"
      when: not ansible_check_mode and ([] in sums or sums | unique | length > 1)
      block:
        - name: Make them, and keep them only in memory # noqa: run-once[task] (the play has the usual strategy)
          ansible.builtin.shell:
            cmd: |
              set -eo pipefail
              folder=$(mktemp -d)
              trap 'rm -r "$folder"' EXIT
              lvskeeper pair --into "$folder/new" >/dev/null
              {%- for name in groups.directors %} {{ (name ~ '=' ~ hostvars[name].link_address) | quote }}{% endfor +%}
              tar -czC "$folder/new" . | base64
            executable: /bin/bash
          register: made
          changed_when: true
          run_once: true
          no_log: true

        - name: Install the files of this director
          ansible.builtin.shell:
            cmd: |
              set -eo pipefail
              folder=$(mktemp -d)
              trap 'rm -r "$folder"' EXIT
              base64 -d | tar -xzC "$folder" ./{{ inventory_hostname | quote }}
              install -D -m 640 -g lvskeeper -t /etc/lvskeeper/cluster "$folder"/*/*
            executable: /bin/bash
            stdin: "{{ made.stdout }}"
          changed_when: true
          no_log: true

    - name: Start the service
      when: "'running' not in has.stdout and not ansible_check_mode"
      block:
        - name: Bring the file
          ansible.builtin.import_tasks: tasks/file.yml

        - name: Start it now, and at each boot
          ansible.builtin.systemd: {name: lvskeeper, enabled: true, state: started}

    - name: Wait until the director is ready
      ansible.builtin.import_tasks: tasks/ready.yml
