# Installs and joins new directors. On a running one, it changes neither the package nor the file.
- name: Install the directors
  hosts: directors
  any_errors_fatal: true
  tasks:
    - name: Find out what the director has
      ansible.builtin.shell: |
        command -v lvskeeper >/dev/null && echo package
        test -e /etc/lvskeeper/cluster/token && echo secrets
        systemctl --quiet is-active lvskeeper && echo running
        true
      register: has
      check_mode: false
      changed_when: has.stdout_lines | length < 3

    - name: Install the packages
      when: "'package' not in has.stdout and not ansible_check_mode"
      block:
        - ansible.builtin.import_tasks: tasks/package.yml

        - name: Install conntrackd and openssl
          ansible.builtin.apt: {name: [conntrackd, openssl], cache_valid_time: 86400}

        - name: Disable conntrackd, because lvskeeper starts its own
          ansible.builtin.systemd: {name: conntrackd, enabled: false, state: stopped}

        - name: Install lvskeeper
          ansible.builtin.apt: {deb: /var/cache/lvskeeper.deb}

    - name: Give all directors new secrets if one has none
      when:
        - not ansible_check_mode
        - groups.directors | map('extract', hostvars, ['has', 'stdout']) | reject('search', 'secrets') | list | length > 0
      block:
        - name: Make them, and keep them only in memory
          ansible.builtin.shell: |
            set -e
            folder=$(mktemp -d)
            trap 'rm -r "$folder"' EXIT
            lvskeeper pair --into "$folder/new" >/dev/null
            {%- for name in groups.directors %} {{ (name ~ '=' ~ hostvars[name].link_address) | quote }}{% endfor +%}
            tar -czC "$folder/new" . | base64
          register: made
          run_once: true
          no_log: true

        - name: Install the files of this director
          ansible.builtin.shell:
            cmd: |
              set -e
              folder=$(mktemp -d)
              trap 'rm -r "$folder"' EXIT
              base64 -d | tar -xzC "$folder" ./{{ inventory_hostname | quote }}
              install -D -m 640 -g lvskeeper -t /etc/lvskeeper/cluster "$folder"/*/*
            stdin: "{{ made.stdout }}"
          no_log: true

    - name: Start the service
      when: "'running' not in has.stdout and not ansible_check_mode"
      block:
        - ansible.builtin.import_tasks: tasks/file.yml

        - name: Start it now, and at each boot
          ansible.builtin.systemd: {name: lvskeeper, enabled: true, state: started}

    - ansible.builtin.import_tasks: tasks/ready.yml
