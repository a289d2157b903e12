- name: Copy the package
  ansible.builtin.copy:
    src: "{{ package }}"
    dest: /var/cache/lvskeeper.deb
    mode: "0644"
