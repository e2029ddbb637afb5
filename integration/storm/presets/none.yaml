name: none
claim: No fault is injected.
matrix: {transport: [stock, dv]}
