export function Operate() { return <div class="page"><h1>Operate</h1></div> }
