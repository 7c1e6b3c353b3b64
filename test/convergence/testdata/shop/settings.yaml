banner: !text banner.txt
api_key: !env API_KEY
session_key: !generate 32
upstream:
  name: payments
  key: !ref api_key
workers: !setting
  value: 4
  schema:
    type: integer
