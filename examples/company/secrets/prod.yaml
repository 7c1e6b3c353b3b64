shop_password: ENC[AES256_GCM,data:HDvcB7bOEqcMXg==,iv:lbTNxiEEEhegX3mcdMcWsxhJ3JeGw0J66AiMmJdX7PI=,tag:OC/b1UKlrpoNqeraDqCqNg==,type:str]
restic_password: ENC[AES256_GCM,data:mxcvhX4us2NenHuLwbc=,iv:xuShSMmjrzMTVHYbpqk5SX25F0QhNOZz0TAdWNX2jx0=,tag:G92BvfyS8KgbrWL/njCF2w==,type:str]
sops:
    age:
        - enc: |
            -----BEGIN AGE ENCRYPTED FILE-----
            YWdlLWVuY3J5cHRpb24ub3JnL3YxCi0+IHNzaC1lZDI1NTE5IFBOL1NNQSByQWZJ
            bk1UdHhwNlVmYnpoRFEvQXd0UlYxaHlka2Rib2lSK0RPSUsrRzFjCmtZeFBtOFh6
            ekt1MzI1MFhGS0prNkhrT3NOLzJXZmppTG1LU1FhWjdmRzQKLS0tIHJ3NGxwWmJ3
            THNIcWRhU081RGxUa1VlWk41ODVva3ZDTi9GNnhRK0c5QzAKAGKjh/yIEdV8pPVk
            e7CKCrwRyhRMKUFVIaKwOeZv8vcBcL3GHRZGx33orA2KrmRVLHko0P6oZ+HxNL66
            kk13Lw==
            -----END AGE ENCRYPTED FILE-----
          recipient: ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIOvFit0IgFKieoW4DIL0MqxNx0AeOrgwoJkkGe2VXdBx
    lastmodified: "2027-01-04T13:17:55Z"
    mac: ENC[AES256_GCM,data:j/soWXgTaCKcb8TgLUA/FecZdGPAYirwlaPtmgmD7+o4YBRfYYQsXqfwWQ05WrcLHyWAGfc5KMXqJr7m3SpUutob3BCDlRn/1kvftvZjBhOm++EZtAJVcknKvfDcs3Yb3zJdUwC1jstYDX3G3PnKbH2hUphwxNuAG2RmSaW3ylU=,iv:9NxB4Gn+M3XD9xpMwxC0oLJzMmy1XQlR5twgqy5OVDA=,tag:AZodAU1l14D6YVvjisjGhg==,type:str]
    unencrypted_suffix: _unencrypted
    version: 3.13.1
