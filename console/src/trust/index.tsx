export function Trust() { return <div class="page"><h1>Trust</h1></div> }
