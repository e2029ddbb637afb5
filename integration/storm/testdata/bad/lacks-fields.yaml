claim: x
