- name: Check the file as the service will read it, and install it
  ansible.builtin.template:
    src: lvskeeper.conf.j2
    dest: /etc/lvskeeper/lvskeeper.conf
    owner: root
    group: lvskeeper
    mode: "0640"
    backup: true
    validate: lvskeeper check --as /etc/lvskeeper/lvskeeper.conf %s
  register: file

- name: Check the file, because --check skips the validation
  ansible.builtin.shell:
    cmd: |
      set -e
      new=$(mktemp)
      trap 'rm "$new"' EXIT
      install -m 640 -g lvskeeper /dev/stdin "$new"
      lvskeeper check --as /etc/lvskeeper/lvskeeper.conf "$new"
    stdin: "{{ lookup('template', 'lvskeeper.conf.j2') }}"
  when: ansible_check_mode and file is changed
  check_mode: false
  changed_when: false
