version: "2"

run:
  build-tags: [apidiff, e2e, long]

linters:
  default: standard # errcheck, govet, ineffassign, staticcheck, unused
  enable:
    - modernize
  settings:
    modernize:
      disable: [embedlit] # A literal is clearer if it names the embedded type.
    staticcheck:
      # staticcheck's own defaults, without ST1005, because configuration
      # errors begin with the capitalized name of a field.
      checks: [all, -QF*, -SA9003, -ST1000, -ST1003, -ST1005, -ST1016, -ST1020, -ST1021, -ST1022, -ST1023]
  exclusions:
    presets: [std-error-handling]
    rules:
      # Tests and the conformance suite check outcomes rather than every call.
      - linters: [errcheck]
        path: _test\.go$|^fabric/fabrictest/

# make fmt enables golines. It is too slow for make check, where archtest reports long lines.
formatters:
  settings:
    golines:
      max-len: 140
      tab-len: 4
      reformat-tags: false
      chain-split-dots: false

issues:
  max-issues-per-linter: 0
  max-same-issues: 0
