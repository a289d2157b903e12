- name: Make sure that all directors take part
  ansible.builtin.import_tasks: all.yml

- name: Ask for the role
  ansible.builtin.command: lvskeeper status --is-master web
  register: role
  check_mode: false
  changed_when: false
  failed_when: role.rc not in [0, 1]

- name: Join the group of that role
  ansible.builtin.group_by:
    key: "{{ 'lvskeeper_backup' if role.rc else 'lvskeeper_master' }}"
  changed_when: false
