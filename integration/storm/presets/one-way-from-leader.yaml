name: one-way-from-leader
claim: The leader can receive but cannot send.
matrix: {transport: [stock, dv]}
timeline:
  - {fault: cut, target: leader->followers}
