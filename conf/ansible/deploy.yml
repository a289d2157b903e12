# Deploys the real servers that lack the release. If one fails, it stays drained and the rest wait.
- name: Deploy the real servers one by one
  hosts: servers
  serial: 1
  vars:
    director: "{{ groups.directors | first }}" # either one: they share their orders
    server: "{{ hostvars[inventory_hostname].service_address }}"
  tasks:
    - name: Compare the release
      ansible.builtin.copy: &release
        content: "{{ release }}\n"
        dest: "{{ release_file }}"
        mode: "0644"
      check_mode: true
      register: compared

    - name: Deploy while the server has no clients
      when: compared is changed and not ansible_check_mode
      block:
        - name: Stop if a director does not answer, or if somebody else has given the server an order
          ansible.builtin.command: lvskeeper status overrides -o json
          delegate_to: "{{ item }}"
          loop: "{{ groups.directors }}"
          register: orders
          changed_when: false
          failed_when: >-
            orders.rc != 0 or (orders.stdout | from_json).virtual_servers | map(attribute="servers") | flatten
            | selectattr("name", "match", "[^0-9a-f]?" ~ server | regex_escape ~ "]?:")
            | map(attribute="override") | select | rejectattr("kind", "eq", "disable")
            | rejectattr("reason", "eq", "deploy") | list | length > 0

        - name: Forget the old release, so that any release is deployed after a failure
          ansible.builtin.file: {path: "{{ release_file }}", state: absent}

        - name: Drain
          ansible.builtin.command: lvskeeper drain {{ server }} --reason deploy --wait {{ drain_options }} -o json
          delegate_to: "{{ director }}"
          register: drain
          changed_when: drain.rc == 0 and (drain.stdout | from_json).changed

        - name: Deploy # put your own tasks here
          ansible.builtin.command: "{{ deploy_command }}"
          changed_when: true

        - name: Wait for its checks, and give it clients again
          ansible.builtin.command: lvskeeper undrain {{ server }} --if-needed --wait --limit 5m
          delegate_to: "{{ director }}"
          changed_when: true

        - name: Note the release
          ansible.builtin.copy: *release
