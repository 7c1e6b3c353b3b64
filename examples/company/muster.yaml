# What is the same everywhere, and what differs between Staging and Prod. roles.yaml says what each host runs.
site: company
organization: acme

settings:
  # To release the shop, change its version. If the release has a migration, raise the schema too.
  shop_version: v1
  shop_schema: 1

  base_admins:
    - {name: ops, keys: [ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAABAgMEBQYHCAkKCwwNDg8QERITFBUWFxgZGhscHR4f]}
  base_removed_users: []

  private_network: 10.0.0.0/24
  acme_email: ops@example.com

  # Muster keeps these lists up to date. Each host sees the members in its own environment.
  all_hosts: !hosts role:common
  web_hosts: !hosts role:web
  database_hosts: !hosts role:database

environments:
  Staging:
    settings:
      shop_domain: shop.staging.example.com
      wiki_domain: wiki.staging.example.com
      shop_password: !generate 32
      wiki_password: !generate 32
      restic_password: !generate 32
  Prod:
    promoteFrom: Staging
    waves: {batch: 1}
    settings:
      shop_domain: shop.example.com
      wiki_domain: wiki.example.com
      shop_password: !sops secrets/prod.yaml#shop_password
      wiki_password: !generate 32
      restic_password: !sops secrets/prod.yaml#restic_password

# Each month, Staging is patched a week before Prod. The hosts take turns.
workflows:
  patch-staging:
    hosts: env:Staging
    schedule: first tue 03:00
    steps: [{patch: {restart: true, reboot: if-needed}}]
  patch-prod:
    hosts: env:Prod
    schedule: second tue 03:00
    steps: [{patch: {restart: true, reboot: if-needed}}]
