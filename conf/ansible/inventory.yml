# Your machines. docs/guides/ansible.md explains the four playbooks.
all:
  vars:
    ansible_become: true
    package: lvskeeper.deb # on this machine
    prometheus: 192.0.2.50
    scrape_interval: 15
    trial_time: 30s # for a changed file to work; keep it above your longest delay_loop
    ignore: "" # kinds of problems that stop no playbook, between commas
  children:
    directors:
      # Use the names that `hostname -s` prints, and their addresses on the second link.
      hosts:
        lb1: {ansible_host: 192.0.2.2, link_address: 198.51.100.2}
        lb2: {ansible_host: 192.0.2.3, link_address: 198.51.100.3}
    servers:
      hosts:
        web1: {ansible_host: 192.0.2.21}
        web2: {ansible_host: 192.0.2.22}
      vars:
        service_address: "{{ ansible_host }}" # the IP address to which the directors send clients
        release: "1" # change it to deploy
        drain_options: --idle 1m --limit 20m # keep --idle above the time of your slowest answer
        release_file: /var/lib/deployed-release
        deploy_command: systemctl restart nginx
