base:
  hosts: "*"
  applications:
    - accounts
db:
  hosts: data=primary
  applications:
    db:
      settings:
        backup_key: !generate 20
web:
  description: The storefront
  hosts: tier=web
  after: [db]
  priority: 1
  applications:
    - web
  settings:
    cookie_key: !generate 20
    port: 8080
cache:
  hosts: cache=on
  applications:
    - redis
