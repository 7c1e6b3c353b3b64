defaults:
  shop_key: not sealed yet
  shop_password: ""
  prices: [{item: tea, price: 1234.5}, {item: "<cake>", price: 3}]
groups: [shop]
users: [{name: shop, system: true}]
repositories: [{name: shop, location: "https://packages.example.org/debian stable main"}]
packages: [curl, podman]
directories: [/srv/shop]
services: [shop]
files:
  - path: /etc/shop/secrets
    mode: "0600"
    risky: {timeout: 30}
    content: |
      key=${shop_key}
      password=${shop_password}
  - path: /srv/shop/index.html
    notify: reload nginx
    content: |
      <h1>${_host.name?upper_case} in ${_host.environment}, on ${_facts.osFamily}</h1>
      <#list prices?sort_by("price") as p>
      <p>${p?counter}. ${p.item?html}: ${p.price} (${p.price?c}, ${p.price?string("0.00")})<#sep>,</#sep></p>
      </#list>
  - path: /srv/shop/price-${item.price?c}.txt
    each: "${prices}"
    when: "${item.price < 100}"
    content: ${item.item}
archives: [{path: /opt/shop, source: /var/cache/shop-1.4.tar.gz, strip: 1}]
blocks: [{name: backup, path: /etc/ssh/ssh_config, content: "Host backup\n  User ${_host.name}\n"}]
commands: [{name: database, check: "psql shop -c 'select 1'", run: createdb shop}]
containers: [{name: cache, image: "registry.example.org/cache:1.4", ports: ["127.0.0.1:9000:9000"]}]
cron: [{name: backup, schedule: 30 2 * * mon-fri, command: tar czf /var/backups/shop.tgz /srv/shop}]
etcHosts: [{name: db.example.com, addresses: [192.0.2.7], aliases: [db]}]
git: [{path: /srv/source, url: "https://git.example.org/shop.git", revision: v1.4}]
ini: [{path: /etc/php.ini, section: PHP, key: memory_limit, value: 256M}]
lines: [{path: /etc/default/shop, match: ^WORKERS=, line: WORKERS=4}]
links: [{path: /srv/shop/current, target: releases/42}]
mounts: [{path: /srv/cache, device: tmpfs, fstype: tmpfs, options: size=64m}]
permissions: [{path: /etc/cron.*, owner: root, mode: go-rwx}]
selinux: [{port: 8181, type: http_port_t}]
sshkeys:
  - user: shop
    keys: [ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAABAgMEBQYHCAkKCwwNDg8QERITFBUWFxgZGhscHR4f ci]
sudoers: [{name: shop, content: "shop ALL=(root) NOPASSWD: /usr/bin/systemctl restart shop"}]
sysctl: [{key: vm.swappiness, value: "10"}]
timers: [{name: report, calendar: "Mon..Fri 02:30", command: [/usr/local/bin/report, --all]}]
