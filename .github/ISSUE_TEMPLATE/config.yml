contact_links:
  - name: Security vulnerability
    url: https://github.com/raftdv/dv/security/advisories/new
    about: Report vulnerabilities privately.
