- name: Wait until the director is healthy, and serves or could take over
  ansible.builtin.command: lvskeeper status --is-ready {{ options | default("--limit 5m") }}
  changed_when: false
