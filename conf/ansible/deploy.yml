# Deploys the real servers that lack the release. If one fails, it stays drained and the rest wait.
- name: Deploy the real servers one by one
  hosts: servers
  serial: 1
  vars:
    director: "{{ groups.directors | first }}" # either one: they share their orders
    server: "{{ hostvars[inventory_hostname].ansible_host }}"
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
        - name: Drain
          ansible.builtin.command: lvskeeper drain {{ server }} --reason deploy --wait --limit 10m -o json
          delegate_to: "{{ director }}"
          register: order
          changed_when: order.rc == 0 and (order.stdout | from_json).changed

        - name: Deploy # put your own tasks here
          ansible.builtin.command: "{{ deploy_command }}"

        - name: Wait for its checks, and give it clients again
          ansible.builtin.command: lvskeeper undrain {{ server }} --if-needed --wait --limit 5m
          delegate_to: "{{ director }}"

        - name: Note the release
          ansible.builtin.copy: *release
