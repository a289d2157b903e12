- name: Wait until the director is healthy, and serves or could take over
  ansible.builtin.command: >-
    lvskeeper status --is-ready {{ options | default("--limit 5m") }}
    {% for kind in ignore.split(",") if kind %} --ignore {{ kind | quote }}{% endfor %}
  changed_when: false
