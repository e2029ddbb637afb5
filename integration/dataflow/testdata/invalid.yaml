# A comment at the end of a line is the beginning of the error that is expected there.
inputs:
  a: {seal: batch} # expected a list of attributes
  a: {} # "a" is already defined on line 3
  b: {sealable: [batch]} # expected a list for each key
  c: {seal: []} # expected at least one entry
  unused: {seal: &key [k]} # no path reads input "unused"
components:
  empty: # missing field "paths"
  scalar: 1 # expected a mapping
  mapping: {paths: {from: a}} # expected a list of paths
  two words: # invalid name "two words"
    replicated: maybe # invalid value "maybe": use one of true, false
    order: [total] # expected one of any, total, fixed
    rep: true # unknown field "rep": use one of paths, replicated, order
    paths:
      - {from: a, to: x, type: XX} # invalid value "XX"
      - {from: b, to: x} # missing field "type"
      - {from: c, to: x, type: CR, gate: [k]} # a CR path has no gate
      - {from: a, to: x, type: OW, gate: [k, k]} # duplicate attribute "k"
      - {from: a, to: x, type: OW, gate: *key} # YAML aliases are not supported
      - {from: [a, b], to: x, type: CR} # expected a name
      - type: CR
        from: missing # unknown stream "missing"
        to: a # a path cannot lead to input "a"
injective:
  - {from: [k]} # missing field "to"
