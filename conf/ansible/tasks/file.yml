- name: Check the file as the service will read it, and install it
  ansible.builtin.template:
    src: lvskeeper.conf.j2
    dest: /etc/lvskeeper/lvskeeper.conf
    group: lvskeeper
    mode: "0640"
    backup: true
    validate: lvskeeper check --as /etc/lvskeeper/lvskeeper.conf %s
  register: file
