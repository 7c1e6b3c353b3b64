contact_links:
  - name: Report a vulnerability
    url: https://github.com/muster-hq/muster/security/advisories/new
    about: Please report security problems privately, and not in an issue.
