<?xml version="1.0" encoding="UTF-8"?>
<!-- Tenderly's part: no traffic with other operators. -->
<part xmlns="urn:dsi:dsp:1">
  <contexts>
    <context ScID="300-399" name="tenderly-zones"/>
    <group name="tenderly">300</group>
    <group name="tenderly-all">tenderly-zones</group>
  </contexts>
  <rules>
    <socket_permission><source_ScID>tenderly-all</source_ScID><target_ScID>tenderly-all</target_ScID>
      <grant>create bind connect listen accept send receive</grant></socket_permission>
    <network_permission><source_ScID>tenderly-all</source_ScID><target_ScID>tenderly-all</target_ScID>
      <grant>connect</grant></network_permission>
  </rules>
</part>
